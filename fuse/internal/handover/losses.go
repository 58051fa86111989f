package handover

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
)

// AddLoss implements loss.Journal.
func (l *Log) AddLoss(e *loss.Entry) uint32 {
	r := record{Kind: kindLoss, Mode: uint8(e.Scope), Arg: uint32(e.User), Ino: cfs.Ino(e.ID), ID: e.Ticks, Extra: e.Serial}
	switch e.Scope {
	case loss.ScopeNames: // After a crash, descriptors count as new.
		return 0
	case loss.ScopeInode:
		r.Marked, r.Extra = e.Incomplete, uint64(e.MtimeNS)
	}
	return uint32(l.add(r))
}

// AddSeen implements loss.Journal.
func (l *Log) AddSeen(lost uint32, job loss.Job) uint32 {
	return uint32(l.add(record{Kind: kindReported, Arg: lost, ID: uint64(job)}))
}

// RemoveLoss implements loss.Journal.
func (l *Log) RemoveLoss(record uint32) { l.Remove(Slot(record)) }

// MarkUnknownPast records History.UnknownPast.
func (l *Log) MarkUnknownPast() { l.update(func() { l.mapping[flagsAt] |= flagUnknownPast }) }

// Losses returns the entries of the daemon's ledger.
func (s *Snapshot) Losses() (entries []loss.Entry) {
	bySlot := map[Slot]int{}
	for slot, r := range s.all(kindLoss) {
		e := loss.Entry{Key: loss.Key{Scope: loss.Scope(r.Mode), ID: uint64(r.Ino), User: cfs.User(r.Arg)}, Ticks: r.ID}
		if e.Scope == loss.ScopeInode {
			e.Incomplete, e.MtimeNS = r.Marked, int64(r.Extra)
		} else {
			e.Serial = r.Extra
		}
		bySlot[slot] = len(entries)
		entries = append(entries, e)
	}
	for _, r := range s.all(kindReported) {
		if i, ok := bySlot[Slot(r.Arg)]; ok {
			entries[i].Seen = append(entries[i].Seen, loss.Job(r.ID))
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
	for _, r := range s.all(kindHandle) {
		h.Openers[r.ID] = r.writer()
		if HandleFlags(r.Flags)&HandleLockLost != 0 {
			h.LockLost[r.ID] = true
		}
	}
	return h
}

// packWriter returns the Extra of a kindHandle or a kindPending.
func packWriter(w loss.Writer) uint64 { return uint64(w.Group)<<32 | uint64(w.User) }

func (r record) writer() loss.Writer {
	return loss.Writer{User: cfs.User(r.Extra), Group: uint32(r.Extra >> 32)}
}
