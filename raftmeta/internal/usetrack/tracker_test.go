package usetrack

import (
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestEachBlindSpotIsAGapForTheNextLeader(t *testing.T) {
	root, snapshot := []uint64{uint64(cfs.RootIno)}, []uint64{uint64(cfs.RootIno.InSnapshot(1))}
	for name, c := range map[string]struct {
		report    *wirepb.UseReport
		old, lost bool
		want      []use.Reason
	}{
		"ordinary":        {report: &wirepb.UseReport{Roots: root}},
		"older client":    {report: &wirepb.UseReport{Roots: root}, old: true, want: []use.Reason{use.OldClient}},
		"noatime":         {report: &wirepb.UseReport{Roots: root, NoAtime: true}, want: []use.Reason{use.NoAtime}},
		"read-only grant": {report: &wirepb.UseReport{Roots: root, ReadOnly: root}, want: []use.Reason{use.NoAtime}},
		"snapshot":        {report: &wirepb.UseReport{Roots: snapshot}, want: []use.Reason{use.SnapshotMount}},
		"dropped":         {report: &wirepb.UseReport{Roots: root, Dropped: true}, want: []use.Reason{use.Dropped}},
		"died":            {report: &wirepb.UseReport{Roots: root}, lost: true},
		"a backup died":   {report: &wirepb.UseReport{Roots: snapshot, NoAtime: true, Housekeeping: true}, lost: true},
	} {
		log := controltest.New(t)
		tracker := New(log, time.Now)
		tracker.Add(1, name, false)
		tracker.Beat(1, c.report, c.old)
		if c.lost {
			tracker.Ending(1, nil)
		}
		if err := tracker.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		for later, want := range map[time.Duration][]use.Reason{0: c.want, 3 * time.Hour: nil} {
			_, gaps, err := New(log, func() time.Time { return time.Now().Add(later) }).Gaps(t.Context(), cfs.RootIno, time.Hour, nil)
			var got []use.Reason
			for _, g := range gaps {
				got = append(got, g.Reason)
			}
			if err != nil || !slices.Equal(got, append([]use.Reason{use.NotScratch}, want...)) {
				t.Errorf("%s, after %v: got %v, want %v: %v", name, later, got, want, err)
			}
		}
	}
}
