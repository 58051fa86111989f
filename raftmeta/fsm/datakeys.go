package fsm

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
)

const (
	markDataKey    = "data-key"    // the current key, which is also the highest
	markFirstGroup = "first-group" // see cfs.Encryption
	// identityDataKey is the second byte of a data key's row under prefixTrust. The ID follows.
	identityDataKey = 'd'
)

func dataKeyKey(id cfs.KeyID) []byte {
	return binary.BigEndian.AppendUint32([]byte{prefixTrust, identityDataKey}, uint32(id))
}

func decodeDataKey(key, val []byte) (k cfs.DataKey, ok bool) {
	if len(key) != 6 {
		return k, false
	}
	d := newDec(val)
	k = cfs.DataKey{ID: cfs.KeyID(u32of(key[2:])), CreatedNS: int64(d.u64()), Secret: d.bytes()}
	return k, d.ok() && k.ID != 0 && len(k.Secret) > 0
}

func (t *tx) encryption() cfs.Encryption {
	return cfs.Encryption{Key: cfs.KeyID(t.mark(markDataKey)), FirstGroup: cfs.PGID(t.mark(markFirstGroup))}
}

func (t *tx) addDataKey(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	switch {
	case !t.features().volumes:
		return cfs.Unsupported
	case len(op.Value) == 0 || len(op.Value) > cfs.MaxDataKeyBytes:
		return cfs.Invalid
	case op.Index != 0:
		return t.replaceSecret(op)
	case len(t.dataKeys()) >= cfs.MaxDataKeys:
		return cfs.NoSpace
	}
	t.putDataKey(cfs.DataKey{ID: cfs.KeyID(t.addMark(markDataKey, 1)), Secret: op.Value, CreatedNS: t.now})
	t.dropDataKeys()
	return cfs.KindOK
}

func (t *tx) replaceSecret(op *cfs.Op) cfs.Kind {
	for _, k := range t.dataKeys() {
		if uint64(k.ID) == op.Index {
			k.Secret = op.Value
			t.putDataKey(k)
			return cfs.KindOK
		}
	}
	return cfs.NotFound
}

func (t *tx) putDataKey(k cfs.DataKey) {
	e := t.encode()
	e.u64(uint64(k.CreatedNS))
	e.bytes(k.Secret)
	t.set(dataKeyKey(k.ID), e.b)
	t.changeMap()
}

// dropDataKeys deletes the keys that are neither current nor used by a group.
func (t *tx) dropDataKeys() {
	keys := t.dataKeys()
	if len(keys) <= 1 {
		return
	}
	used := map[cfs.KeyID]bool{t.encryption().Key: true}
	list(t, prefixGroup, decodePG, func(g *cfs.PG) { used[g.Key] = true })
	for _, k := range keys {
		if !used[k.ID] {
			t.del(dataKeyKey(k.ID))
		}
	}
}

// mayEncrypt reports whether g may be created (old is nil) or may replace old, as far as keys go.
func (t *tx) mayEncrypt(old, g *cfs.PG) bool {
	e := t.encryption()
	if old == nil {
		return g.Key == e.Key && (g.Key == 0) == (g.Salt == [len(g.Salt)]byte{})
	}
	return g.Key == old.Key && g.Salt == old.Salt && (!g.Writable || old.Writable || e.MayWrite(g))
}

// DataKeys returns all data keys, oldest first.
func DataKeys(r Reader) ([]cfs.DataKey, error) {
	t := &tx{kv: r}
	return t.dataKeys(), t.err
}

func (t *tx) dataKeys() (keys []cfs.DataKey) {
	t.scan(dataKeyKey(0), []byte{prefixTrust, identityDataKey + 1}, func(key, val []byte) bool {
		k, ok := decodeDataKey(key, val)
		if !ok {
			t.corrupt(key)
			return false
		}
		keys = append(keys, k)
		return true
	})
	return keys
}
