package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// TimeNS returns the state's time, which is the earliest that a command can have.
func TimeNS(r Reader) (int64, error) {
	t := inspect(r)
	return int64(t.Counter(schema.Stamp)), t.Err()
}

// TimeNS returns the state's time after the last command.
func (m *Machine) TimeNS() int64 { return m.t.stamp }

// Outages returns the times up to nowNS in which the cluster did not run, or which its clocks
// skipped. There are none from below cfs.LevelSafeguards.
func Outages(r Reader, nowNS int64) (use.Outages, error) {
	t := inspect(r)
	return t.config().Outages(nowNS), t.Err()
}

// commandTime returns the time of a command that the leader has stamped with leaderNS.
func (t *tx) commandTime(leaderNS int64) int64 {
	stateNS := int64(t.Counter(schema.Stamp))
	if leaderNS < stateNS && t.Level() >= cfs.LevelSafeguards {
		return stateNS + 1 // Each change must still give its inode a new ctime.
	}
	return max(leaderNS, stateNS)
}

// setTime stores the state's time, and keeps the outages in step with it.
func (t *tx) setTime(ns int64) {
	old := int64(t.Counter(schema.Stamp))
	changesOutages := ns < old || use.IsOutage(old, ns)
	if changesOutages && t.Level() >= cfs.LevelSafeguards {
		// An empty list encodes as nil, which deletes the row.
		t.set(schema.CounterKey(schema.Outages), schema.EncodeOutages(t.config().Outages(ns)))
	}
	t.SetCounter(schema.Stamp, uint64(ns))
}

// resetTime executes cfs.OpResetTime. The times of inodes, revocations and the hybrid clock of
// replication stay, because a date in the future only makes them last longer.
func (t *tx) resetTime(*cfs.Op, *cfs.Result) cfs.Kind {
	old, now := t.stamp, t.leaderNS
	if old <= now {
		return cfs.KindOK
	}
	t.stamp = now
	t.SetCounter(schema.HighestStamp, max(t.Counter(schema.HighestStamp), uint64(old)))
	t.editor().ShiftTokens(old - now)
	for _, g := range t.useGaps() {
		if g.TimeNS > now {
			g.TimeNS = now
			t.set(schema.UseGapKey(g.Reason, g.Dir), schema.EncodeUseGap(&g))
		}
	}
	var future []*schema.Snapshot
	t.eachSnapshot(0, schema.Forever, func(s *schema.Snapshot) bool {
		if s.CreatedNS > now {
			future = append(future, s)
		}
		return s.CreatedNS > now // Older snapshots have earlier dates.
	})
	for _, s := range future {
		s.CreatedNS = now
		t.set(schema.SnapshotKey(s.ID), schema.EncodeSnapshot(s))
	}
	for _, b := range t.backups() {
		if b.CreatedNS > now {
			b.CreatedNS = now
			t.set(schema.BackupKey(b.ID), schema.EncodeBackup(b))
		}
	}
	t.forgetFeatures()
	return cfs.KindOK
}
