package fsm

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// earlierHolders returns the earlier sessions of the same client in which l's owner holds parts of
// l. It returns nil unless those parts, and those that the owner has reclaimed already, cover all
// of l with at least its strength. No other client can then have held a conflicting lock.
func (lt *lockTable) earlierHolders(live []cfs.Lock, l *cfs.Lock) map[cfs.SessionID]bool {
	mine, ok := txn.Load(&lt.View, schema.SessionKey(l.Session), schema.DecodeSession)
	if !ok || l.Type == cfs.LockNone {
		return nil
	}
	earlier := map[cfs.SessionID]bool{}
	var parts []cfs.Lock
	for _, o := range live {
		if o.Owner != l.Owner || o.Session > l.Session || o.Type < l.Type || !schema.LocksOverlap(&o, l) {
			continue
		}
		if s, ok := txn.Load(&lt.View, schema.SessionKey(o.Session), schema.DecodeSession); ok && isSameClient(s, mine) {
			earlier[o.Session] = o.Session != l.Session
			parts = append(parts, o)
		}
	}
	slices.SortStableFunc(parts, func(a, b cfs.Lock) int { return cmp.Compare(a.Start, b.Start) })
	next := l.Start // the first byte that is not covered yet
	for _, p := range parts {
		switch {
		case p.Start > next:
			return nil
		case p.End >= l.End:
			return earlier
		}
		next = max(next, p.End+1)
	}
	return nil
}

// isSameClient reports whether two sessions belong to one client, or to one service.
func isSameClient(a, b *schema.Session) bool {
	if a.Service != "" {
		return a.Service == b.Service
	}
	return a.Name == b.Name && a.Key == b.Key
}
