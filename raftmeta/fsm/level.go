package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// ReadLevel returns the feature level of a state.
func ReadLevel(r Reader) (cfs.Level, error) {
	t := &tx{kv: r}
	return t.level(), t.err
}

// level returns the feature level. Behavior that a level introduces must branch on it, so that a
// log replays to the same state under every later build.
func (t *tx) level() cfs.Level { return max(cfs.LevelBase, cfs.Level(t.mark(schema.Level))) }

// setLevel raises the feature level. A level that this build does not support halts the replica,
// because it could not apply the entries that follow.
func (t *tx) setLevel(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	switch current := t.level(); {
	case op.Level < current:
		return cfs.Invalid
	case op.Level == current:
		return cfs.KindOK
	}
	if err := op.Level.CheckSupported(); err != nil {
		t.fail(err)
		return cfs.Unsupported
	}
	t.raiseLevel(op.Level)
	t.changeMap()
	return cfs.KindOK
}

// raiseLevel stores a higher feature level, and starts the migrations that it needs.
func (t *tx) raiseLevel(level cfs.Level) {
	old := t.level()
	t.setMark(schema.Level, uint64(level))
	t.forgetFeatures()
	if old < cfs.LevelDirectories && level >= cfs.LevelDirectories {
		t.markFirstEntry(schema.Unindexed)
	}
	if old < cfs.LevelVolumes && level >= cfs.LevelVolumes {
		t.startVolumes()
	}
}
