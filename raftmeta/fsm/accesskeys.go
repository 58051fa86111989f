package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
)

// identityAccessKey is the second byte of an access key's row under prefixTrust. The ID follows.
const identityAccessKey = 'k'

func accessKeyKey(id string) []byte { return append([]byte{prefixTrust, identityAccessKey}, id...) }

func encodeAccessKey(k *cfs.AccessKey) []byte {
	e := newEnc(26 + len(k.Secret) + len(k.Name) + 4*len(k.Groups))
	e.bytes([]byte(k.Secret))
	e.bytes([]byte(k.Name))
	e.u64(uint64(k.CreatedNS))
	e.u32(k.UID)
	e.u32(k.GID)
	e.u16(uint16(len(k.Groups)))
	for _, g := range k.Groups {
		e.u32(g)
	}
	return e.b
}

func decodeAccessKey(id string, b []byte) (*cfs.AccessKey, bool) {
	d := newDec(b)
	k := &cfs.AccessKey{ID: id, Secret: string(d.bytes()), Name: string(d.bytes()), CreatedNS: int64(d.u64()), UID: d.u32(), GID: d.u32()}
	for left := d.u16(); left > 0 && !d.bad; left-- {
		k.Groups = append(k.Groups, d.u32())
	}
	return k, d.ok() && k.Check() == nil
}

// AddAccessKeyOp returns the operation that stores an access key.
func AddAccessKeyOp(k *cfs.AccessKey) cfs.Op {
	return cfs.Op{Kind: cfs.OpAddAccessKey, Name: k.ID, Value: encodeAccessKey(k)}
}

func (t *tx) addAccessKey(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if t.level() < cfs.LevelObjects {
		return cfs.Unsupported
	}
	if _, ok := decodeAccessKey(op.Name, op.Value); !ok {
		return cfs.Invalid
	}
	if old, ok := t.get(accessKeyKey(op.Name)); ok {
		if bytes.Equal(old, op.Value) {
			return cfs.KindOK // a retry
		}
		return cfs.Exists
	}
	count := 0
	t.scan(accessKeyKey(""), after(accessKeyKey("")), func(_, _ []byte) bool {
		count++
		return true
	})
	if count >= cfs.MaxAccessKeys {
		return cfs.NoSpace
	}
	t.set(accessKeyKey(op.Name), op.Value)
	return cfs.KindOK
}

func (t *tx) removeAccessKey(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if _, ok := t.get(accessKeyKey(op.Name)); !ok {
		return cfs.NotFound
	}
	t.del(accessKeyKey(op.Name))
	return cfs.KindOK
}

// AccessKeys returns up to limit access keys, with their secrets, in the order of their IDs. The
// first has the ID from, or the next higher one.
func AccessKeys(r Reader, from string, limit int) (keys []cfs.AccessKey, err error) {
	t := &tx{kv: r}
	prefix := accessKeyKey("")
	t.scan(accessKeyKey(from), after(prefix), func(key, v []byte) bool {
		k, ok := decodeAccessKey(string(key[len(prefix):]), v)
		if !ok {
			t.corrupt(key)
			return false
		}
		keys = append(keys, *k)
		return len(keys) < limit
	})
	return keys, t.err
}
