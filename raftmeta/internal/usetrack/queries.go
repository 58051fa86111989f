package usetrack

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

func compareKeys(a, b gapKey) int {
	return cmp.Or(cmp.Compare(a.reason, b.reason), cmp.Compare(a.dir, b.dir))
}

// Reporters returns the sessions that may have reads to commit, in order.
func (t *Tracker) Reporters() (ids []cfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, s := range t.sessions {
		if !s.old {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Gaps returns the scope of a purge below dir, and the latest gap of each reason within an age.
// silent has the sessions that could not report their reads.
func (t *Tracker) Gaps(ctx context.Context, dir cfs.Ino, age time.Duration, silent []cfs.SessionID) (scope fsm.PurgeScope, _ []use.Gap, _ error) {
	if err := t.Commit(ctx); err != nil {
		return scope, nil, err
	}
	now, unheard := t.now(), t.rootsOf(silent)
	latest := map[use.Reason]use.Gap{}
	err := t.log.View(func(r fsm.Reader) (err error) {
		if scope, err = fsm.ReadPurgeScope(r, dir); err != nil {
			return err
		}
		all, err := fsm.UseGaps(r)
		for _, g := range unheard {
			a, attrErr := fsm.Inode(r, g.Dir)
			if g.Volume, g.TimeNS, err = a.Volume, now.UnixNano(), cmp.Or(err, attrErr); a.Ino != 0 {
				all = append(all, g)
			}
		}
		for _, g := range all {
			lasting := g.Reason == use.OldClient || g.Reason == use.NoAtime || g.Reason == use.SnapshotMount || g.Reason == use.Dropped
			end := time.Unix(0, g.TimeNS)
			if lasting {
				end = end.Add(use.RefreshEvery)
			}
			if scope.Reaches(&g) && now.Sub(end) < age && g.TimeNS > latest[g.Reason].TimeNS {
				latest[g.Reason] = g
			}
		}
		return err
	})
	for reason, holds := range map[use.Reason]bool{
		use.NotScratch: !scope.Scratch, use.SecondSite: scope.Paired, use.Upgrade: t.log.Map().Level < cfs.LevelContainment,
	} {
		if holds {
			latest[reason] = use.Gap{Reason: reason, TimeNS: now.UnixNano()}
		}
	}
	return scope, slices.SortedFunc(maps.Values(latest), func(a, b use.Gap) int { return cmp.Compare(a.Reason, b.Reason) }), err
}

func (t *Tracker) rootsOf(silent []cfs.SessionID) (gaps []use.Gap) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range silent {
		if s := t.sessions[id]; s != nil {
			for _, root := range s.roots() {
				gaps = append(gaps, use.Gap{Reason: use.Suspended, Dir: root.Live(), Client: s.name})
			}
		}
	}
	return gaps
}

// Mounts returns the sorted names of the clients that serve each snapshot, by its slot, and the
// sessions of earlier leaders that have not reported yet. An older client counts for the snapshots
// that leased returns for it.
func (t *Tracker) Mounts(leased func(cfs.SessionID) []uint16) (mounts map[uint16][]string, unknown []cfs.SessionID) {
	mounts, old := map[uint16][]string{}, map[cfs.SessionID]string{}
	t.mu.Lock()
	for id, s := range t.sessions {
		switch {
		case s.report == nil && s.inherited:
			unknown = append(unknown, id)
		case s.old:
			old[id] = s.name
		}
		for _, root := range s.report.GetRoots() {
			if i := cfs.Ino(root); i.IsSnapshot() && !i.IsSnapshotsDir() {
				mounts[i.SnapshotSlot()] = append(mounts[i.SnapshotSlot()], s.name)
			}
		}
	}
	t.mu.Unlock()
	for id, name := range old { // leased takes the lock of the lease table, so t.mu must be free.
		for _, slot := range leased(id) {
			mounts[slot] = append(mounts[slot], name)
		}
	}
	for _, names := range mounts {
		slices.Sort(names)
	}
	return mounts, unknown
}
