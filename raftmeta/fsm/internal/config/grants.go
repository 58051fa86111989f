package config

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Grant returns a grant, or nil.
func (r Reader) Grant(id cfs.GrantID) *cfs.Grant {
	g, _ := txn.Load(r.View, schema.GrantKey(id), schema.DecodeGrant)
	return g
}

// Grants returns up to limit grants from an ID on.
func (r Reader) Grants(from cfs.GrantID, limit int) (all []cfs.Grant) {
	txn.Each(r.View, schema.GrantKey(from), []byte{schema.PrefixIdentity, schema.IdentityGrant + 1}, schema.DecodeGrant, func(_ []byte, g *cfs.Grant) bool {
		all = append(all, *g)
		return len(all) < limit
	})
	return all
}

// IsGranted reports whether a grant names a volume.
func (r Reader) IsGranted(id cfs.VolumeID) bool {
	names := func(v cfs.GrantVolume) bool { return v.Volume == id && v.Mode != cfs.GrantNone }
	return slices.ContainsFunc(r.Grants(0, cfs.MaxGrants), func(g cfs.Grant) bool { return slices.ContainsFunc(g.Volumes, names) })
}

func (ed Editor) setGrant(op *cfs.Op) cfs.Kind {
	if len(op.Value) == 0 {
		return ed.removeGrant(cfs.GrantID(op.Index))
	}
	g, ok := schema.DecodeGrant(op.Value)
	if !ok || ed.Level() < cfs.LevelTenants || g.Ancestors != nil && ed.Level() < cfs.LevelPolicies {
		return cfs.Invalid
	}
	if g.Unprivileged && ed.Level() < cfs.LevelDurability {
		return cfs.Invalid
	}
	switch all, old := ed.Grants(0, cfs.MaxGrants), ed.Grant(g.ID); {
	case slices.ContainsFunc(all, func(o cfs.Grant) bool { return o.Name == g.Name && o.ID != g.ID }):
		return cfs.Exists
	case cmp.Or(old, &cfs.Grant{}).ChangedNS != g.ChangedNS:
		return cfs.Conflict
	case old == nil && len(all) == cfs.MaxGrants:
		return cfs.NoSpace
	}
	g.ChangedNS = max(g.ChangedNS+1, ed.Now)
	ed.Put(schema.GrantKey(g.ID), schema.EncodeGrant(g))
	for _, a := range g.Ancestors {
		ed.Put(schema.AncestorKey(a.Ino), []byte{schema.RecordVersion})
	}
	ed.changeAccess()
	return cfs.KindOK
}

func (ed Editor) removeGrant(id cfs.GrantID) cfs.Kind {
	if ed.Grant(id) == nil {
		return cfs.NotFound
	}
	keys := [][]byte{schema.GrantKey(id)}
	ed.tokens(func(key []byte, k *cfs.Token) {
		if k.Grant == id {
			keys = append(keys, bytes.Clone(key))
		}
	})
	for _, key := range keys {
		ed.Delete(key)
	}
	ed.changeAccess()
	return cfs.KindOK
}

// ClientLimits returns all rate limits of single keys.
func (r Reader) ClientLimits() (all []cfs.ClientLimit) {
	txn.Each(r.View, schema.LimitKey(""), schema.After(schema.LimitKey("")), schema.DecodeLimit, func(key []byte, l cfs.RateLimit) bool {
		all = append(all, cfs.ClientLimit{Key: string(key[2:]), Limit: l})
		return true
	})
	return all
}

func (ed Editor) setClientLimit(op *cfs.Op) cfs.Kind {
	switch l, ok := schema.DecodeLimit(op.Value); {
	case !ok || !cfs.ValidKey(op.Name) || ed.Level() < cfs.LevelTenants:
		return cfs.Invalid
	case l == cfs.RateLimit{}:
		ed.Delete(schema.LimitKey(op.Name))
	default:
		ed.Put(schema.LimitKey(op.Name), op.Value)
	}
	if len(ed.ClientLimits()) > cfs.MaxClientLimits {
		return cfs.NoSpace
	}
	ed.changeAccess()
	return cfs.KindOK
}
