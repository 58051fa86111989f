package loss

import (
	"cmp"
	"maps"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// closedLoss is the last loss of data in a file that a user had closed.
type closedLoss struct {
	by    Writer
	at    time.Time
	cause error
}

// closedLosses fails the changes of names that were waiting behind lost data. The commit queue does
// that for those that have reached it, but a system call may have waited in an earlier request. The
// ledger's mutex guards it.
type closedLosses map[cfs.User]closedLoss

func (c closedLosses) add(w Writer, at time.Time, cause error) {
	for _, u := range w.Users() {
		c[u] = closedLoss{w, at, cause}
	}
}

func (c closedLosses) clear(owns func(Writer) bool) {
	maps.DeleteFunc(c, func(_ cfs.User, lost closedLoss) bool { return owns(lost.by) })
}

// checkWaiting fails a change of names whose system call began before its user lost closed data.
func (l *Ledger) checkWaiting(c Caller) error {
	change, isDescribed := c.(Changer)
	if !isDescribed {
		return nil
	}
	since := change.WaitingSince()
	if since.IsZero() {
		return nil
	}
	caller := c.Writer()
	l.mu.Lock()
	defer l.mu.Unlock()
	var last closedLoss
	for u, lost := range l.closed {
		if caller.worksFor(u) && lost.at.After(last.at) {
			last = lost
		}
	}
	if !last.at.After(since) {
		return nil
	}
	return cfs.Errorf("commit", cfs.IO, "the data of a file that was closed earlier was lost: %w", cmp.Or(last.cause, ErrEarlierProcess))
}
