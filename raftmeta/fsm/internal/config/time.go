package config

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Outages returns the outages up to a time. That includes one between the state's time and it.
func (r Reader) Outages(nowNS int64) use.Outages {
	if r.Level() < cfs.LevelSafeguards {
		return nil
	}
	stored, _ := txn.Load(r.View, schema.CounterKey(schema.Outages), schema.DecodeOutages)
	return stored.Step(int64(r.Counter(schema.Stamp)), nowNS)
}

// ShiftTokens moves the dates of all tokens back by the same amount as the state's time, so each
// keeps the lifetime that it had left.
func (ed Editor) ShiftTokens(byNS int64) {
	var tokens []*cfs.Token
	ed.tokens(func(_ []byte, k *cfs.Token) { tokens = append(tokens, k) })
	for _, k := range tokens {
		k.ExpiresNS -= byNS
		ed.Put(schema.TokenKey(k.ID), schema.EncodeToken(k))
	}
	for _, f := range ed.fleets() {
		f.ExpiresNS -= byNS
		f.CreatedNS -= byNS
		ed.Put(schema.FleetKey(f.ID), schema.EncodeFleet(f))
	}
}
