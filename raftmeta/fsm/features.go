package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// features caches the marks of cfs.LevelVolumes that nearly every command consults. An operation
// that changes one of them calls forgetFeatures.
type features struct {
	loaded     bool
	volumes    bool   // the level is cfs.LevelVolumes or above
	sharing    bool   // the level is cfs.LevelSharing or above
	quotas     bool   // a volume has a quota
	backups    bool   // a backup retains stripes
	snapshot   uint64 // the newest one, or 0
	replicated bool
	site       uint8
	// The rest is set only in a replicated cluster of cfs.LevelReplication.
	registers bool // every register has a version
	paired    bool
	readOnly  bool
	lostFrom  uint64         // see LostFrom
	outbox    *schema.Outbox // see tx.outbox

	backupList []*schema.Backup // see tx.backups
	// searched is the last result of a search by tx.newestIn.
	searched struct {
		cover schema.Cover
		id    uint64
	}
}

func (t *tx) features() *features {
	f := &t.cached
	if f.loaded {
		return f
	}
	f.loaded = true
	level := t.level()
	f.sharing = level >= cfs.LevelSharing
	if f.volumes = level >= cfs.LevelVolumes; f.volumes {
		f.quotas, f.backups, f.snapshot = t.mark(schema.Quotas) != 0, t.mark(schema.Backups) != 0, t.mark(schema.NewestSnapshot)
		f.replicated, f.site = t.site()
	}
	if f.registers = f.replicated && level >= cfs.LevelReplication; f.registers {
		f.paired, f.readOnly, f.lostFrom = t.mark(schema.Pairing) != 0, t.mark(schema.ReadOnly) != 0, t.mark(schema.LostFrom)
	}
	return f
}

func (t *tx) forgetFeatures() { t.cached = features{} }

// upgraded returns Unsupported below cfs.LevelVolumes, and Busy until OpReap has brought all older
// rows to that level.
func (t *tx) upgraded() cfs.Kind {
	switch {
	case !t.features().volumes:
		return cfs.Unsupported
	case t.upgrading():
		return cfs.Busy
	}
	return cfs.KindOK
}

// upgrading reports whether OpReap still has rows of a lower level to convert.
func (t *tx) upgrading() bool {
	_, indexing := t.get(schema.CounterKey(schema.Unindexed))
	_, linking := t.get(schema.CounterKey(schema.Unlinked))
	return indexing || linking
}
