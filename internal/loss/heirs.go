package loss

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// A job that ends before any of its calls has failed does not know of its loss, and neither does
// whatever runs next. So its stop passes to its user, whose processes are the stop's heirs.

// extent is how much of a mount a stop covers for an heir.
type extent uint8

const (
	nowhere extent = iota
	lostVolumes
	wholeMount
)

// mayPassOn reports whether the stop of a writer can pass to its user. Nothing shows the end of the
// other kinds of job, and a server's protocol reports losses to its clients.
func (w Writer) mayPassOn() bool {
	kind := w.JobKind()
	canEnd := kind == UserJob || kind == WholeGroup
	return canEnd && w.Role != Server
}

// IsPassedOn reports whether the stop has passed to its user.
func (s Stop) IsPassedOn() bool { return s.Unseen && s.State != Running }

// IsInForce reports whether the stop refuses the changes of a running job or of its heirs.
func (s Stop) IsInForce() bool { return s.State == Running || s.Unseen }

// extentFor returns what the stop covers for a caller, once it is passed on.
func (s Stop) extentFor(caller Writer) (e extent) {
	if caller.Group == 0 || caller.Role == Server || caller.Role == Starter {
		return nowhere
	}
	for _, u := range s.Users() {
		// Unrelated jobs share these users.
		isShared := u.MayBe(rootUser) || s.Role == Contained || caller.Role == Contained
		switch {
		case !caller.worksFor(u):
		case isShared:
			e = lostVolumes
		default:
			return wholeMount
		}
	}
	return e
}

// covers reports whether the stop applies to a change, once it is passed on.
func (s Stop) covers(c Caller) bool {
	e := s.extentFor(c.Writer())
	change, isDescribed := c.(Changer)
	if e != lostVolumes || !isDescribed {
		return e != nowhere
	}
	// The change may succeed although the query has failed, so an unknown volume is covered.
	v, err := change.Volume()
	return err != nil || slices.Contains(s.Volumes, v)
}

// HasPassedTo reports whether the stop has passed to a caller, anywhere on the mount.
func (s Stop) HasPassedTo(caller Writer) bool {
	return s.IsPassedOn() && s.extentFor(caller) != nowhere
}

// IsLimitedTo reports whether the stop has passed to a caller for some volumes only, and v is one
// of them. That caller may clear it there.
func (s Stop) IsLimitedTo(caller Writer, v cfs.VolumeID) bool {
	return s.IsPassedOn() && s.extentFor(caller) == lostVolumes && slices.Contains(s.Volumes, v)
}

// IsOnlyForVolumes reports whether the stop covers the whole mount for no heir.
func (s Stop) IsOnlyForVolumes() bool {
	ownsMount := func(u cfs.User) bool { return !u.MayBe(rootUser) }
	return s.Role == Contained || !slices.ContainsFunc(s.Users(), ownsMount)
}

// HasUnseen reports whether any stop is Unseen. It takes no lock.
func (l *Ledger) HasUnseen() bool { return l.unseenCount.Load() > 0 }

// NoteFailure records that a call has failed, so that the caller's job knows of its loss. Check
// does that for the calls that it refuses.
func (l *Ledger) NoteFailure(c Caller) {
	for _, s := range l.Stops(cfs.AnyUser) {
		if s.Unseen && s.Includes(c) {
			l.noteRefusal(s)
		}
	}
}

// FreeVolume takes a volume out of a result of Stops.
func (l *Ledger) FreeVolume(s Stop, v cfs.VolumeID) {
	l.mu.Lock()
	defer l.unlock()
	if r := l.stopRowLocked(s); r != nil {
		e := r.Entry
		e.Volumes = slices.DeleteFunc(slices.Clone(e.Volumes), func(lost cfs.VolumeID) bool { return lost == v })
		l.table.put(e)
	}
}
