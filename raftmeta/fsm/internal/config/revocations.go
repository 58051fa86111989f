package config

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// unlistedSweep is the number of unlisted revocations that each new one checks for expiry.
const unlistedSweep = 16

// revoke revokes a key, and deletes the revocations that are older than RevokedFor.
func (ed Editor) revoke(id string) cfs.Kind {
	if !cfs.ValidKey(id) {
		return cfs.Invalid
	}
	holder, revoked := ed.KeyStatus(id)
	if revoked {
		return cfs.KindOK
	}
	n, expired := 0, ed.revocationsExpiredBefore()
	var old [][]byte
	ed.revoked(func(key []byte, atNS int64) {
		n++
		if atNS < expired {
			old = append(old, bytes.Clone(key))
		}
	})
	switch {
	case n-len(old) < MaxRevoked:
	case ed.Level() < cfs.LevelMaintenance:
		return cfs.Overloaded
	case holder == nil || holder.Node == 0:
		ed.revokeUnlisted(id, holder)
		return cfs.KindOK
	}
	for _, key := range old {
		ed.Delete(key)
	}
	ed.Put(schema.RevokedKey(id), schema.EncodeRevoked(ed.revokedFrom(holder)))
	ed.ChangeMap()
	return cfs.KindOK
}

// revocationsExpiredBefore returns the time before which revocations have lasted RevokedFor.
// Skipped time does not count, because the certificates are valid again when the clocks are
// corrected.
func (ed Editor) revocationsExpiredBefore() int64 {
	return ed.Outages(ed.Now).Before(ed.Now, RevokedFor)
}

// revokedFrom returns the time from which a revocation lasts RevokedFor. It must also outlast each
// token with which the machine could have its key certified again. holder is nil if it is unknown.
func (ed Editor) revokedFrom(holder *cfs.Enrolled) int64 {
	from := max(ed.Now, int64(ed.Counter(schema.HighestStamp))) // A certificate may be from then.
	if ed.Level() >= cfs.LevelSharedPolicies {
		ed.tokens(func(_ []byte, k *cfs.Token) {
			if holder == nil || k.Role == holder.Role && k.Grant == holder.Grant {
				from = max(from, k.ExpiresNS-int64(RevokedFor))
			}
		})
	}
	return from
}

// revoked calls each for the revoked keys by ID.
func (r Reader) revoked(each func(key []byte, atNS int64)) {
	prefix := schema.RevokedKey("")
	txn.Each(r.View, prefix, schema.After(prefix), schema.DecodeRevoked, func(key []byte, at int64) bool {
		each(key, at)
		return true
	})
}

// revokeUnlisted records a revocation outside the map. Key IDs are hashes, so the rows that follow
// it are a random sample.
func (ed Editor) revokeUnlisted(id string, holder *cfs.Enrolled) {
	keys, _ := ed.FirstKeys(schema.UnlistedKey(id), schema.After(schema.UnlistedKey("")), unlistedSweep)
	expired := ed.revocationsExpiredBefore()
	for _, key := range keys {
		if atNS, _ := txn.Load(ed.View, key, schema.DecodeRevoked); atNS < expired {
			ed.Delete(key)
			ed.AddCounter(schema.Unlisted, ^uint64(0))
		}
	}
	ed.Put(schema.UnlistedKey(id), schema.EncodeRevoked(ed.revokedFrom(holder)))
	ed.AddCounter(schema.Unlisted, 1)
	ed.changeAccess()
}

// changeAccess makes the servers fetch the access rules again.
func (ed Editor) changeAccess() {
	ed.SetCounter(schema.AccessVersion, ed.Index)
	ed.ChangeMap()
}

// KeyStatus returns the enrolment of a key, or nil if none is recorded, and whether the key is
// revoked.
func (r Reader) KeyStatus(id string) (holder *cfs.Enrolled, revoked bool) {
	_, listed := r.Get(schema.RevokedKey(id))
	_, unlisted := r.Get(schema.UnlistedKey(id))
	holder, _ = txn.Load(r.View, schema.EnrolledKey(id), func(b []byte) (*cfs.Enrolled, bool) { return schema.DecodeEnrolled(id, b) })
	return holder, listed || unlisted
}

// ListUnlisted answers cfs.QueryRevoked.
func (r Reader) ListUnlisted(after string, limit int, a *cfs.Answer) {
	keys, all := r.FirstKeys(append(schema.UnlistedKey(after), 0), schema.After(schema.UnlistedKey("")), limit)
	for _, key := range keys {
		a.Names = append(a.Names, string(key[2:]))
	}
	a.More = !all
}
