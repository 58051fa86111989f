package lease

import "github.com/claudefs/claudefs/cfs"

// Clients do not report closes, so that they can reopen a file without a request while they have
// its lease. The table therefore has room for one open inode with each lease, and Config.MaxOpens
// more. A session with more than that counts as having every inode open.
//
// The first heartbeat of an epoch lists the inodes that are really open. The client has dropped its
// cache by then, so the table forgets the others. Within an epoch, it sheds closed files (shed.go).

// openList is the state of that exchange.
type openList struct {
	due        bool   // the heartbeat has not arrived yet
	since      uint64 // Table.seq at the start of the epoch; the list may lack later opens
	earlier    int    // recorded opens at that time
	overflowed bool   // an open of this epoch was not recorded
	listed     int    // length of the list
}

// opensFull reports whether no further open inode of a session can be recorded.
func (t *Table) opensFull(s *session) bool {
	allowance := len(s.leases)
	if s.openList.due || len(s.passes) > 0 { // The records of earlier epochs are still there.
		allowance = max(allowance, s.openList.earlier)
	}
	return len(s.opens) >= t.cfg.MaxOpens+allowance
}

// surplusOpens returns by how many open records a session is too close to its limit.
func (t *Table) surplusOpens(s *session) int {
	if len(s.passes) > 0 { // Most of them may be about to go.
		return 0
	}
	return len(s.opens) - len(s.leases) - t.cfg.MaxOpens/2
}

// needsList reports whether only the list of a new epoch can correct a session's open records: some
// are missing, or they pile up and cannot be shed. A list does not help if the session really keeps
// many files open.
func (t *Table) needsList(s *session) bool {
	return s.openList.listed < t.cfg.MaxOpens/4 && (s.openList.overflowed || s.shed.noProbes && t.surplusOpens(s) > 0)
}

// hasMostlyClosed reports whether most of a session's records are probably those of closed files.
func (s *session) hasMostlyClosed() bool {
	return len(s.passes) == 0 && len(s.opens) > len(s.leases)+2*s.openList.listed
}

// acceptsList reports whether the open files in a heartbeat with the given epoch count.
func (t *Table) acceptsList(s *session, epoch uint64) bool {
	return epoch == s.epoch || epoch == 0 && t.unattached[s.id] == nil
}

// awaitsList reports whether the session's next accepted heartbeat lists all its open files.
func (t *Table) awaitsList(s *session) bool { return s.openList.due || t.unattached[s.id] != nil }

// ListOpens records a part of a heartbeat's open files, so that a long list can take several steps.
// The arguments are those of Beat, which must follow with the last part.
func (t *Table) ListOpens(id cfs.SessionID, epoch uint64, opens []cfs.Ino, written int) {
	s := t.sessions[id]
	if s == nil || !t.acceptsList(s, epoch) {
		return
	}
	if t.awaitsList(s) {
		s.openList.listed += len(opens)
	}
	before := t.backlog.work
	for n, i := range opens {
		h, added := t.addOpen(s, i, n < written, unaware)
		if added {
			t.notAlone(s, i)
		} else if h != nil {
			t.setUnaware(h)
		}
	}
	// Duplicates and files beyond the limit change no record, but take time too.
	t.backlog.work = max(t.backlog.work, before+len(opens))
}

// endList follows the last part of a list, and drops the open records of earlier epochs that the
// list has not renewed.
func (t *Table) endList(s *session) {
	if !t.awaitsList(s) {
		return
	}
	delete(t.unattached, s.id)
	if !s.openList.overflowed {
		t.setBroad(s, false, false)
	}
	s.suspended, s.openList.due = false, false
	t.sweepOpens(s, s.openList.since, t.drop)
}
