package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// ReadLevel returns the feature level of a state.
func ReadLevel(r Reader) (cfs.Level, error) {
	t := inspect(r)
	return t.Level(), t.Err()
}

// setLevel raises the feature level. A level that this build does not support halts the replica,
// because it could not apply the entries that follow.
func (t *tx) setLevel(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	switch current := t.Level(); {
	case op.Level < current:
		return cfs.Invalid
	case op.Level == current:
		return cfs.KindOK
	}
	if err := op.Level.CheckSupported(); err != nil {
		t.Fail(err)
		return cfs.Unsupported
	}
	t.raiseLevel(op.Level)
	t.ChangeMap()
	return cfs.KindOK
}

// raiseLevel stores a higher feature level, and starts the migrations that it needs.
func (t *tx) raiseLevel(level cfs.Level) {
	old := t.Level()
	t.SetCounter(schema.Level, uint64(level))
	t.forgetFeatures()
	if old < cfs.LevelDirectories && level >= cfs.LevelDirectories {
		t.startMigration(schema.Unindexed)
	}
	if old < cfs.LevelVolumes && level >= cfs.LevelVolumes {
		t.startVolumes()
	}
	if old < cfs.LevelContainment && t.Counter(schema.Inodes) > 1 {
		t.noteGap(use.Upgrade, cfs.RootIno, "")
	}
	// It may have been restored to a time before the sites began to share policies.
	if old < cfs.LevelSharedPolicies && t.Counter(schema.RewoundIndex) != 0 {
		policyWriter{t}.doubt(false)
	}
}
