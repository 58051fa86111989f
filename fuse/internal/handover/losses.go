package handover

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
)

// flagEnded is loss.Entry.Ended, in the record of a stop.
const flagEnded = 1

// AddLoss implements loss.Journal.
func (l *Log) AddLoss(e *loss.Entry) uint32 {
	r := record{Kind: kindLoss, Mode: uint8(e.Scope), Arg: uint32(e.User), Ino: cfs.Ino(e.ID)}
	switch e.Scope {
	case loss.ScopeNames: // After a crash, descriptors count as new.
		return 0
	case loss.ScopeFile:
		r.Marked, r.ID, r.Extra = e.Incomplete, e.Ticks, uint64(e.MtimeNS)
	case loss.ScopeStop:
		r.Ino, r.ID, r.Extra = cfs.Ino(e.Ticks), uint64(e.Group), uint64(e.Instance)
		r.Marked = e.Unseen
		if e.Ended {
			r.Flags = flagEnded
		}
	case loss.ScopeLostBy:
		r.ID, r.Extra = uint64(e.Group), uint64(e.Instance)
	}
	details := lineageOf(e.Writer)
	for _, v := range e.Volumes {
		details = append(details, record{Kind: kindVolume, ID: uint64(v)})
	}
	return uint32(l.addDetailed(r, details...))
}

// entry is the inverse of AddLoss.
func (r record) entry() loss.Entry {
	e := loss.Entry{Key: loss.Key{Scope: loss.Scope(r.Mode), ID: uint64(r.Ino), Writer: loss.Writer{User: cfs.User(r.Arg)}}}
	switch e.Scope {
	case loss.ScopeFile:
		e.Incomplete, e.Ticks, e.MtimeNS = r.Marked, r.ID, int64(r.Extra)
	case loss.ScopeStop:
		e.ID, e.Ticks, e.Group, e.Instance = 0, uint64(r.Ino), uint32(r.ID), loss.Instance(r.Extra)
		e.Unseen, e.Ended = r.Marked, r.Flags&flagEnded != 0
	case loss.ScopeLostBy:
		e.Group, e.Instance = uint32(r.ID), loss.Instance(r.Extra)
	default: // as releases 0.4.0 and 0.5.0 write their own scopes
		e.Ticks, e.Serial = r.ID, r.Extra
	}
	return e
}

// RemoveLoss implements loss.Journal.
func (l *Log) RemoveLoss(record uint32) { l.Remove(Slot(record)) }

// MarkUnknownPast records History.UnknownPast.
func (l *Log) MarkUnknownPast() { l.update(func() { l.mapping[flagsAt] |= flagUnknownPast }) }

// Losses returns the entries of the daemon's ledger.
func (s *Snapshot) Losses() (entries []loss.Entry) {
	bySlot, lineages := map[Slot]int{}, s.lineages()
	for slot, r := range s.all(kindLoss) {
		bySlot[slot] = len(entries)
		e := r.entry()
		e.Writer = lineages.complete(slot, e.Writer)
		entries = append(entries, e)
	}
	for _, r := range s.all(kindVolume) {
		if i, ok := bySlot[Slot(r.Arg)]; ok {
			entries[i].Volumes = append(entries[i].Volumes, cfs.VolumeID(r.ID))
		}
	}
	for _, r := range s.all(kindReported) {
		if i, ok := bySlot[Slot(r.Arg)]; ok {
			entries[i].Seen = append(entries[i].Seen, uint32(r.ID))
		}
	}
	return entries
}

// History is what a log says of a mount beyond its State. The zero value is that of a mount without
// a log.
type History struct {
	// UnknownPast is set if an earlier daemon of the mount did not record its changes.
	UnknownPast bool
	// LockLost has the handles with HandleLockLost.
	LockLost map[uint64]bool
	// Openers has the process that has opened each handle.
	Openers map[uint64]loss.Writer
}

// History returns the history up to the daemon's end.
func (s *Snapshot) History() History {
	h := History{UnknownPast: !s.isComplete() || s.flags&flagUnknownPast != 0, LockLost: map[uint64]bool{}, Openers: map[uint64]loss.Writer{}}
	// The record of a handle has no room for the instance of its group. That of a file's writer has.
	writers, _ := s.writers(nil)
	for _, r := range s.all(kindHandle) {
		h.Openers[r.ID] = r.writer()
		if at := slices.IndexFunc(writers[r.Ino], func(w loss.Writer) bool { return packWriter(w) == r.Extra }); at >= 0 {
			h.Openers[r.ID] = writers[r.Ino][at]
		}
		if HandleFlags(r.Flags)&HandleLockLost != 0 {
			h.LockLost[r.ID] = true
		}
	}
	return h
}

// packWriter returns the Extra of a kindHandle or a kindPending.
func packWriter(w loss.Writer) uint64 { return uint64(w.Group)<<32 | uint64(w.User) }

func (r record) writer() loss.Writer {
	w := loss.Writer{User: cfs.User(r.Extra), Group: uint32(r.Extra >> 32)}
	if r.Kind == kindPending {
		w.Instance = loss.Instance(r.ID)
	}
	return w
}

// lineageOf returns the kindLineage of a writer, if it needs one.
func lineageOf(w loss.Writer) []record {
	if w.Role == loss.Ordinary && !w.IsStep() {
		return nil
	}
	return []record{{Kind: kindLineage, Mode: uint8(w.Role), Extra: uint64(w.Shell.Group)<<32 | uint64(w.Shell.User), ID: uint64(w.Shell.Instance), Ino: cfs.Ino(w.Shell.Session)}}
}

// lineages has each kindLineage by the slot of the record that it completes.
type lineages map[Slot]record

func (s *Snapshot) lineages() lineages {
	all := lineages{}
	for _, r := range s.all(kindLineage) {
		all[Slot(r.Arg)] = r
	}
	return all
}

// complete returns the whole writer of the record in a slot.
func (ls lineages) complete(slot Slot, w loss.Writer) loss.Writer {
	r := ls[slot]
	shell := r.writer()
	w.Role, w.Shell = loss.Role(r.Mode), loss.Shell{User: shell.User, Group: shell.Group, Instance: loss.Instance(r.ID), Session: uint32(r.Ino)}
	return w
}
