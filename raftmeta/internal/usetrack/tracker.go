package usetrack

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxRemembered bounds the gaps that wait for their commit, and those that had one recently.
	// Further ones count for the root.
	maxRemembered = 4096
)

// Tracker is safe for concurrent use.
type Tracker struct {
	log control.Log
	now func() time.Time

	mu       sync.Mutex
	sessions map[cfs.SessionID]*session
	pending  map[gapKey]string // the client's name
	stored   map[gapKey]time.Time
	// recoveries is the count of the cluster's recoveries whose gap is stored.
	recoveries uint32
}

type gapKey struct {
	reason use.Reason
	dir    cfs.Ino
}

type session struct {
	name string
	// report is nil until the session's first heartbeat in this term.
	report *wirepb.UseReport
	old    bool // the client sends no reports, and report stands in for them
	// inherited is set if the session was open before this term, so it may have read anything.
	inherited bool
}

// New returns a Tracker without sessions. now is the clock that stamps commands.
func New(log control.Log, now func() time.Time) *Tracker {
	return &Tracker{log: log, now: now, sessions: map[cfs.SessionID]*session{}, pending: map[gapKey]string{}, stored: map[gapKey]time.Time{}}
}

// Add starts to follow a client's session. inherited is set if an earlier leader has opened it.
func (t *Tracker) Add(id cfs.SessionID, name string, inherited bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sessions[id] = &session{name: name, inherited: inherited}
}

// Remove forgets a session that has ended.
func (t *Tracker) Remove(id cfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.sessions, id)
}

// Beat records the report in a heartbeat. old is set if the leader has made it up for an older
// client.
func (t *Tracker) Beat(id cfs.SessionID, r *wirepb.UseReport, old bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil {
		return
	}
	if len(r.Roots) == 0 && !s.old { // A daemon that takes a mount over has yet to declare its root.
		r.Roots = s.report.GetRoots()
	}
	s.report, s.old = r, old
	for _, root := range s.roots() {
		switch {
		case old:
			t.note(use.OldClient, root, s.name)
		case root.IsSnapshot():
			t.note(use.SnapshotMount, root, s.name)
		case r.NoAtime:
			t.note(use.NoAtime, root, s.name)
		case r.Dropped:
			t.note(use.Dropped, root, s.name)
		}
	}
	if !r.Housekeeping {
		for _, root := range r.ReadOnly {
			t.note(use.NoAtime, cfs.Ino(root), s.name)
		}
	}
}

// roots returns the directories below which the session may be using files.
func (s *session) roots() (roots []cfs.Ino) {
	switch {
	case s.report == nil && s.inherited:
		return []cfs.Ino{cfs.RootIno}
	case s.report == nil || s.report.Housekeeping:
		return nil
	}
	for _, root := range s.report.Roots {
		roots = append(roots, cfs.Ino(root))
	}
	return roots
}

// Ending records the last heartbeat of a session. An older client sends no report with it, and nor
// does the successor of a client that has crashed. A crash leaves no gap, because it loses only the
// reads of the last seconds.
func (t *Tracker) Ending(id cfs.SessionID, r *wirepb.UseReport) {
	if r != nil {
		t.Beat(id, r, false)
	}
}

// note makes a gap pending, unless the stored one still covers the present. The caller holds t.mu.
func (t *Tracker) note(reason use.Reason, dir cfs.Ino, client string) {
	key := gapKey{reason, dir.Live()}
	at, known := t.stored[key]
	if _, waiting := t.pending[key]; !known && !waiting && len(t.stored)+len(t.pending) >= maxRemembered {
		key = gapKey{reason.AtRoot(), cfs.RootIno}
		at, known = t.stored[key]
	}
	if !known || t.now().Sub(at).Abs() >= use.RefreshEvery/2 {
		t.pending[key] = client
	}
}

// Commit stores the pending gaps.
func (t *Tracker) Commit(ctx context.Context) error {
	m := t.log.Map()
	if m.Level < cfs.LevelContainment { // The upgrade leaves a gap that covers them.
		t.mu.Lock()
		defer t.mu.Unlock()
		clear(t.pending)
		return nil
	}
	if err := t.noteRecovery(m.Settings.Recoveries); err != nil {
		return err
	}
	for {
		start := t.now()
		key, client, ok := t.nextPending(start)
		if !ok {
			return nil
		}
		// Each gap has a command of its own, because a new one reads the whole table.
		if err := control.Commit(ctx, t.log, fsm.NoteGapOp(key.reason, key.dir, client)); err != nil {
			return err
		}
		t.mu.Lock()
		t.stored[key] = start
		delete(t.pending, key)
		t.mu.Unlock()
	}
}

func (t *Tracker) nextPending(now time.Time) (_ gapKey, client string, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.pending) == 0 {
		return gapKey{}, "", false
	}
	maps.DeleteFunc(t.stored, func(_ gapKey, at time.Time) bool { return now.Sub(at).Abs() >= use.RefreshEvery/2 })
	key := slices.MinFunc(slices.Collect(maps.Keys(t.pending)), compareKeys)
	return key, t.pending[key], true
}

// noteRecovery notes a gap for a recovery that has none yet. The recovery cannot do that itself,
// because it knows only the time of the state that it has kept. The gap names its number.
func (t *Tracker) noteRecovery(count uint32) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if count == t.recoveries {
		return nil
	}
	name := fmt.Sprint("recovery ", count)
	gaps, err := control.Read(t.log, fsm.UseGaps)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(gaps, func(g use.Gap) bool { return g.Reason == use.Recovery && g.Client == name }) {
		t.pending[gapKey{use.Recovery, cfs.RootIno}] = name
	}
	t.recoveries = count
	return nil
}
