package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// features caches the marks of cfs.LevelVolumes that nearly every command consults. An operation
// that changes one of them calls forgetFeatures.
type features struct {
	loaded     bool
	volumes    bool   // the level is cfs.LevelVolumes or above
	sharing    bool   // the level is cfs.LevelSharing or above
	replay     bool   // the level is cfs.LevelReplay or above
	delegates  bool   // the level is cfs.LevelDelegations or above
	policies   bool   // the level is cfs.LevelPolicies or above
	contained  bool   // the level is cfs.LevelContainment or above
	safeguards bool   // the level is cfs.LevelSafeguards or above
	watermark  uint64 // see schema.Watermark
	quotas     bool   // a volume has a quota
	owners     bool   // a volume counts usage by owner
	tenants    bool   // the level is cfs.LevelTenants or above
	backups    bool   // a backup retains stripes
	snapshot   uint64 // the newest one, or 0
	replicated bool
	site       uint8
	// The rest is set only in a replicated cluster of cfs.LevelReplication.
	registers bool // every register has a version
	paired    bool
	readOnly  bool
	lostFrom  uint64         // see schema.LostFrom
	outbox    *schema.Outbox // see view.outboxState
	// These are set only at a paired site of cfs.LevelSharedPolicies.
	listsPolicies bool
	policyEpoch   repl.PolicyEpoch

	backupList []*schema.Backup // see view.backups
	search     snapshotSearch   // see view.newestIn
}

func (vw *view) features() *features {
	f := &vw.cached
	if f.loaded {
		return f
	}
	f.loaded = true
	level := vw.Level()
	f.sharing, f.delegates, f.policies = level >= cfs.LevelSharing, level >= cfs.LevelDelegations, level >= cfs.LevelPolicies
	f.contained = level >= cfs.LevelContainment
	f.safeguards = level >= cfs.LevelSafeguards
	if f.volumes = level >= cfs.LevelVolumes; f.volumes {
		f.quotas, f.backups, f.snapshot = vw.Counter(schema.Quotas) != 0, vw.Counter(schema.Backups) != 0, vw.Counter(schema.NewestSnapshot)
		f.replicated, f.site = vw.config().Site()
	}
	if f.tenants = level >= cfs.LevelTenants; f.tenants {
		f.owners = vw.Counter(schema.OwnerVolumes) != 0
	}
	if f.replay = level >= cfs.LevelReplay; f.replay {
		f.watermark = vw.Counter(schema.Watermark)
	}
	if f.registers = f.replicated && level >= cfs.LevelReplication; f.registers {
		f.paired, f.readOnly, f.lostFrom = vw.Counter(schema.Pairing) != 0, vw.Counter(schema.ReadOnly) != 0, vw.Counter(schema.LostFrom)
	}
	if f.listsPolicies = f.paired && level >= cfs.LevelSharedPolicies; f.listsPolicies {
		f.policyEpoch = repl.PolicyEpoch(vw.Counter(schema.PolicyEpoch))
	}
	return f
}

func (vw *view) forgetFeatures() { vw.cached = features{} }
