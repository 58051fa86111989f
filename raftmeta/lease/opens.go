package lease

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// Clients do not report closes, so that they can reopen a file without a request while they have
// its lease. The table therefore has room for one open inode with each lease, and Config.MaxOpens
// more. A session with more than that counts as having every inode open.
//
// The first heartbeat of an epoch lists the inodes that are really open. The client has dropped its
// cache by then, so the table forgets the others. If closed files pile up, it starts a new epoch.

// openList is the state of that exchange.
type openList struct {
	due        bool   // the heartbeat has not arrived yet
	since      uint64 // Table.seq at the start of the epoch; the list may lack later opens
	earlier    int    // recorded opens at that time, while the list is due
	overflowed bool   // an open of this epoch was not recorded
	listed     int    // length of the list
}

// opensFull reports whether no further open inode of a session can be recorded.
func (t *Table) opensFull(s *session) bool {
	return len(s.opens) >= t.cfg.MaxOpens+max(len(s.leases), s.openList.earlier)
}

// hasManyClosed reports whether a new list would shrink the record of a session that is near its
// limit. It would not if the session really keeps many files open.
func (t *Table) hasManyClosed(s *session) bool {
	return s.openList.listed < t.cfg.MaxOpens/4 && (s.openList.overflowed || len(s.opens) > t.cfg.MaxOpens/2+len(s.leases))
}

// forgetClosed drops the opens of earlier epochs that are not in a session's list.
func (t *Table) forgetClosed(s *session, opens []cfs.Ino) {
	sorted := slices.Sorted(slices.Values(opens))
	for e, h := range s.opens {
		if _, open := slices.BinarySearch(sorted, e.key.Ino); !open && h.seq <= s.openList.since {
			t.drop(h)
		}
	}
	if !s.openList.overflowed {
		t.setBroad(s, false, false)
	}
	s.openList.due, s.openList.earlier, s.openList.listed = false, 0, len(opens)
}
