package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func (t *tx) encryption() cfs.Encryption {
	return cfs.Encryption{Key: cfs.KeyID(t.mark(schema.CurrentDataKey)), FirstGroup: cfs.PGID(t.mark(schema.FirstGroup))}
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
	t.putDataKey(cfs.DataKey{ID: cfs.KeyID(t.addMark(schema.CurrentDataKey, 1)), Secret: op.Value, CreatedNS: t.now})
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
	t.set(schema.DataKeyKey(k.ID), t.encode().DataKey(&k))
	t.changeMap()
}

// dropDataKeys deletes the keys that are neither current nor used by a group.
func (t *tx) dropDataKeys() {
	keys := t.dataKeys()
	if len(keys) <= 1 {
		return
	}
	used := map[cfs.KeyID]bool{t.encryption().Key: true}
	list(t, schema.PrefixGroup, schema.DecodePG, func(g *cfs.PG) { used[g.Key] = true })
	for _, k := range keys {
		if !used[k.ID] {
			t.del(schema.DataKeyKey(k.ID))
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
	t.scan(schema.DataKeyKey(0), []byte{schema.PrefixIdentity, schema.IdentityDataKey + 1}, func(key, val []byte) bool {
		k, ok := schema.DecodeDataKey(key, val)
		if !ok {
			t.corrupt(key)
			return false
		}
		keys = append(keys, k)
		return true
	})
	return keys
}
