package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// AddAccessKeyOp returns the operation that stores an access key.
func AddAccessKeyOp(k *cfs.AccessKey) cfs.Op {
	return cfs.Op{Kind: cfs.OpAddAccessKey, Name: k.ID, Value: schema.EncodeAccessKey(k)}
}

func (t *tx) addAccessKey(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if t.level() < cfs.LevelObjects {
		return cfs.Unsupported
	}
	if _, ok := schema.DecodeAccessKey(op.Name, op.Value); !ok {
		return cfs.Invalid
	}
	if old, ok := t.get(schema.AccessKeyKey(op.Name)); ok {
		if bytes.Equal(old, op.Value) {
			return cfs.KindOK // a retry
		}
		return cfs.Exists
	}
	count := 0
	t.scan(schema.AccessKeyKey(""), schema.After(schema.AccessKeyKey("")), func(_, _ []byte) bool {
		count++
		return true
	})
	if count >= cfs.MaxAccessKeys {
		return cfs.NoSpace
	}
	t.set(schema.AccessKeyKey(op.Name), op.Value)
	return cfs.KindOK
}

func (t *tx) removeAccessKey(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if _, ok := t.get(schema.AccessKeyKey(op.Name)); !ok {
		return cfs.NotFound
	}
	t.del(schema.AccessKeyKey(op.Name))
	return cfs.KindOK
}

// AccessKeys returns up to limit access keys, with their secrets, in the order of their IDs. The
// first has the ID from, or the next higher one.
func AccessKeys(r Reader, from string, limit int) (keys []cfs.AccessKey, err error) {
	t := &tx{kv: r}
	prefix := schema.AccessKeyKey("")
	t.scan(schema.AccessKeyKey(from), schema.After(prefix), func(key, v []byte) bool {
		k, ok := schema.DecodeAccessKey(string(key[len(prefix):]), v)
		if !ok {
			t.corrupt(key)
			return false
		}
		keys = append(keys, *k)
		return len(keys) < limit
	})
	return keys, t.err
}
