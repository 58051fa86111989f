package cfs

import "fmt"

// Level is a feature level: the version of a cluster's stored and replicated state.
//
// A cluster stays at its level until an administrator raises it, so servers can be upgraded one
// at a time and rolled back. Every change to a stored format, to the fields of a command or to the
// result of applying one needs a new level, and must not take effect below it.
type Level uint32

// The feature levels. docs/dev/format/levels.md describes each one.
const (
	// LevelBase is the level of release 641886e, which does not store or report a level.
	LevelBase Level = iota + 1
	// LevelStored records the level in the replicated state and in each data directory.
	LevelStored
	// LevelLayouts adds the cluster's settings and identity, groups that share devices or have no
	// parity, the key of each session, and the monitor role.
	LevelLayouts
	// LevelDirectories adds the index of directory entries by cookie.
	LevelDirectories
	// LevelGateways adds the gateway role, and the transfer of a lock to a restarted gateway.
	LevelGateways
	// LevelObjects adds S3 access keys, content digests, and initial times in OpCreate.
	LevelObjects
	// LevelVolumes adds volumes, quotas, snapshots, backups, encryption, each inode's links, and
	// the versions that replication compares.
	LevelVolumes
	// LevelReplication adds the pairing of two sites, with its outbox, tombstones and conflicts.
	LevelReplication
	// LevelScale adds failure domains, and a limit of inline data that follows the cluster.
	LevelScale
	// LevelSuspension adds suspended sessions, which outlast an outage of their clients, writes
	// that always advance the ctime, and creates that are exempt from quotas.
	LevelSuspension
	// LevelSharing records which stripes are shared and where their bytes came from, and holds back
	// a site that was restored or has missed a promotion.
	LevelSharing
	// LevelRanges adds range leases, under which writes to a shared file are buffered.
	LevelRanges
	// LevelMaintenance adds the maintenance of a node, and any number of revoked keys.
	LevelMaintenance
	// LevelTenants adds grants, reusable tokens, rate limits, user and group quotas, and the volume of
	// a stripe.
	LevelTenants
	// LevelCheckpoints adds a delete feed that grows with the cluster and that the leader trims, the
	// positions at which the restriper resumes, and queued renames that never lower a ctime.
	LevelCheckpoints
	// LevelReplay adds absences, after which a client replays its buffered changes, claims on
	// directory entries, and the record of which sessions have changed a directory.
	LevelReplay
	// LevelDelegations adds the version of a file's content, lock leases, exclusive leases on existing
	// files, and queued links.
	LevelDelegations
	// LevelMutes adds the mutes of health checks.
	LevelMutes
	// LevelPolicies adds scratch volumes, grants that keep the permissions and user quotas above them,
	// and one rule for quotas. It keeps the origins of a row that is relocated alone.
	LevelPolicies
	// LevelSharedPolicies adds the versions with which quotas and grants replicate, and revocations
	// that outlast tokens.
	LevelSharedPolicies
	// LevelContainment gives each command one small budget for deleting rows. It adds fences of single
	// users, deadlines of commands, services, Lock.Flock and CreatedIno.
	LevelContainment
	// LevelSafeguards adds claims that outlast the removal of their name, OpResetTime, the record of
	// outages, access times under read-only grants, and Reserve.ExcessBytes.
	LevelSafeguards
	// LevelDurability adds Grant.Unprivileged, and the key that has created a token.
	LevelDurability

	// MaxLevel is the highest level that this build supports.
	MaxLevel = LevelDurability
)

// LevelRange is the range of feature levels that a build supports, both ends included.
type LevelRange struct{ Min, Max Level }

// SupportedLevels returns the range of this build.
func SupportedLevels() LevelRange { return LevelRange{LevelBase, MaxLevel} }

// Contains reports whether l is in the range.
func (r LevelRange) Contains(l Level) bool { return r.Min <= l && l <= r.Max }

// String returns the range as "1-2", or as "1" if it has one level.
func (r LevelRange) String() string {
	if r.Min == r.Max {
		return fmt.Sprint(r.Min)
	}
	return fmt.Sprintf("%d-%d", r.Min, r.Max)
}

// CheckSupported returns an Unsupported error if this build cannot run at level l.
func (l Level) CheckSupported() error {
	if r := SupportedLevels(); !r.Contains(l) {
		return Errorf("", Unsupported, "the cluster is at feature level %d, but this server supports %s: install a newer version", l, r)
	}
	return nil
}
