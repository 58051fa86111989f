package config

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// revokeWithTokens executes cfs.OpRevoke, which also cancels the tokens that the key has created.
// A server's key that is merely replaced keeps its tokens, because fleets depend on them.
func (ed Editor) revokeWithTokens(id string) cfs.Kind {
	if kind := ed.revoke(id); kind != cfs.KindOK {
		return kind
	}
	var created []string
	ed.tokens(func(_ []byte, k *cfs.Token) {
		if k.Creator == id {
			created = append(created, k.ID)
		}
	})
	for _, token := range created {
		ed.Delete(schema.TokenKey(token)) // The record of a fleet stays, so status reports its end.
	}
	return cfs.KindOK
}

// creatorOf returns the creator to record for a key that enrols with a token of the given one.
//
// A key keeps its creator if it enrols again with a token that comes from itself. It could
// otherwise hide that it came from a stolen key.
func (r Reader) creatorOf(key, creator string) string {
	enrolled, _ := r.KeyStatus(key)
	if enrolled == nil {
		return creator
	}
	for above, steps := creator, 0; above != "" && steps < MaxEnrolled; steps++ {
		if above == key {
			return enrolled.Creator
		}
		holder, _ := r.KeyStatus(above)
		if holder == nil {
			break
		}
		above = holder.Creator
	}
	return creator
}
