package config

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

func (r Reader) encryption() cfs.Encryption {
	return cfs.Encryption{
		Key: cfs.KeyID(r.Counter(schema.CurrentDataKey)), FirstGroup: cfs.PGID(r.Counter(schema.FirstGroup)), ReserveBytes: r.Counter(schema.KeyReserve),
	}
}

func (ed Editor) addDataKey(op *cfs.Op) cfs.Kind {
	key := ops.AsAddDataKey(op)
	switch {
	case ed.Level() < cfs.LevelVolumes:
		return cfs.Unsupported
	case len(key.Secret) == 0 || len(key.Secret) > cfs.MaxDataKeyBytes:
		return cfs.Invalid
	case key.Replaces != 0:
		return ed.replaceSecret(key)
	case len(ed.DataKeys()) >= cfs.MaxDataKeys:
		return cfs.NoSpace
	}
	ed.putDataKey(cfs.DataKey{ID: cfs.KeyID(ed.AddCounter(schema.CurrentDataKey, 1)), Secret: key.Secret, CreatedNS: ed.Now})
	if ed.Level() >= cfs.LevelContainment && key.ReserveBytes != ed.Counter(schema.KeyReserve) {
		ed.SetCounter(schema.KeyReserve, key.ReserveBytes)
	}
	ed.dropDataKeys()
	return cfs.KindOK
}

func (ed Editor) replaceSecret(key ops.AddDataKey) cfs.Kind {
	for _, k := range ed.DataKeys() {
		if uint64(k.ID) == key.Replaces {
			k.Secret = key.Secret
			ed.putDataKey(k)
			return cfs.KindOK
		}
	}
	return cfs.NotFound
}

func (ed Editor) putDataKey(k cfs.DataKey) {
	ed.Put(schema.DataKeyKey(k.ID), ed.Encode().DataKey(&k))
	ed.ChangeMap()
}

// dropDataKeys deletes the keys that are neither current nor used by a group.
func (ed Editor) dropDataKeys() {
	keys := ed.DataKeys()
	if len(keys) <= 1 {
		return
	}
	used := map[cfs.KeyID]bool{ed.encryption().Key: true}
	txn.List(ed.View, schema.PrefixGroup, schema.DecodePG, func(g *cfs.PG) { used[g.Key] = true })
	for _, k := range keys {
		if !used[k.ID] {
			ed.Delete(schema.DataKeyKey(k.ID))
		}
	}
}

// DataKeys returns the data keys, oldest first.
func (r Reader) DataKeys() (keys []cfs.DataKey) {
	r.Scan(schema.DataKeyKey(0), []byte{schema.PrefixIdentity, schema.IdentityDataKey + 1}, func(key, val []byte) bool {
		k, ok := schema.DecodeDataKey(key, val)
		if !ok {
			r.Corrupt(key)
			return false
		}
		keys = append(keys, k)
		return true
	})
	return keys
}

func (ed Editor) addAccessKey(op *cfs.Op) cfs.Kind {
	if ed.Level() < cfs.LevelObjects {
		return cfs.Unsupported
	}
	if _, ok := schema.DecodeAccessKey(op.Name, op.Value); !ok {
		return cfs.Invalid
	}
	if old, ok := ed.Get(schema.AccessKeyKey(op.Name)); ok {
		if bytes.Equal(old, op.Value) {
			return cfs.KindOK // a retry
		}
		return cfs.Exists
	}
	if prefix := schema.AccessKeyKey(""); ed.Count(prefix, schema.After(prefix)) >= cfs.MaxAccessKeys {
		return cfs.NoSpace
	}
	ed.Put(schema.AccessKeyKey(op.Name), op.Value)
	return cfs.KindOK
}

func (ed Editor) removeAccessKey(op *cfs.Op) cfs.Kind {
	if _, ok := ed.Get(schema.AccessKeyKey(op.Name)); !ok {
		return cfs.NotFound
	}
	ed.Delete(schema.AccessKeyKey(op.Name))
	return cfs.KindOK
}

// AccessKeys returns up to limit access keys, starting at an ID.
func (r Reader) AccessKeys(from string, limit int) (keys []cfs.AccessKey) {
	prefix := schema.AccessKeyKey("")
	r.Scan(schema.AccessKeyKey(from), schema.After(prefix), func(key, v []byte) bool {
		k, ok := schema.DecodeAccessKey(string(key[len(prefix):]), v)
		if !ok {
			r.Corrupt(key)
			return false
		}
		keys = append(keys, *k)
		return len(keys) < limit
	})
	return keys
}
