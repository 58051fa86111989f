package ops

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// laterFields lists, for each feature level, the fields of cfs.Op that it has added. An older
// server would drop such a field when it decodes the command, whatever the operation's kind is.
var laterFields = [...]struct {
	level cfs.Level
	isSet func(*cfs.Op) bool
}{
	{cfs.LevelLayouts, func(op *cfs.Op) bool { return op.Settings != cfs.Settings{} }},
	{cfs.LevelVolumes, func(op *cfs.Op) bool { return op.CheckQuota || op.Quota != cfs.Quota{} }},
	{cfs.LevelVolumes, func(op *cfs.Op) bool { return op.Attr.Volume != 0 || op.Attr.HasSnapshots }},
	{cfs.LevelVolumes, func(op *cfs.Op) bool { return op.Settings.Replicated || op.Settings.Site != 0 }},
	{cfs.LevelVolumes, func(op *cfs.Op) bool { return slices.ContainsFunc(op.Groups, hasKey) }},
	{cfs.LevelReplication, func(op *cfs.Op) bool { return op.Settings.ReadOnly }},
	{cfs.LevelScale, func(op *cfs.Op) bool { return op.Node.Domain != "" }},
	{cfs.LevelRanges, func(op *cfs.Op) bool { return op.Settings.BufferSharedWrites }},
	{cfs.LevelMaintenance, func(op *cfs.Op) bool { return op.Node.MaintenanceUntilNS != 0 }},
	{cfs.LevelTenants, func(op *cfs.Op) bool { return op.Token.ExtraUses != 0 || op.Token.Label != "" }},
	{cfs.LevelTenants, func(op *cfs.Op) bool { return op.Token.Grant != 0 || op.Enrolled.Grant != 0 }},
	{cfs.LevelTenants, func(op *cfs.Op) bool { return hasTicket(op.Extents) || hasTicket(op.Expect) }},
	{cfs.LevelReplay, func(op *cfs.Op) bool { return op.Claim }},
	{cfs.LevelDelegations, func(op *cfs.Op) bool { return op.Attr.ContentGen != 0 }},
	{cfs.LevelPolicies, func(op *cfs.Op) bool { return op.Attr.Scratch || op.Attr.LeftOut }},
	{cfs.LevelPolicies, func(op *cfs.Op) bool { return op.Enrolled.Token != "" }},
	{cfs.LevelContainment, func(op *cfs.Op) bool { return op.Claimant != cfs.AnyUser }},
	{cfs.LevelContainment, func(op *cfs.Op) bool { return op.Job.Reserve != cfs.Reserve{} }},
	{cfs.LevelContainment, func(op *cfs.Op) bool { return op.Lock.Flock }},
	{cfs.LevelContainment, func(op *cfs.Op) bool { return op.Ino == cfs.CreatedIno }},
	{cfs.LevelContainment, func(op *cfs.Op) bool { return op.Token.Service != "" || op.Enrolled.Service != "" }},
	{cfs.LevelSafeguards, func(op *cfs.Op) bool { return op.Job.Reserve.ExcessBytes != 0 }},
	{cfs.LevelDurability, func(op *cfs.Op) bool { return op.Token.Creator != "" || op.Enrolled.Creator != "" }},
}

func hasKey(g cfs.PG) bool { return g.Key != 0 }

func hasTicket(extents []cfs.Extent) bool {
	for i := range extents {
		if extents[i].Ticket != (cfs.Ticket{}) {
			return true
		}
	}
	return false
}

// LevelFor returns the feature level that an operation needs, or have if that is enough.
func LevelFor(op *cfs.Op, have cfs.Level) cfs.Level {
	r := rowOf(op.Kind)
	need := max(have, r.level, op.Token.Role.MinLevel(), op.Enrolled.Role.MinLevel())
	for _, later := range r.laterVariants {
		if later.variant.matches(op) {
			need = max(need, later.level)
		}
	}
	for _, field := range laterFields {
		// Testing the level first spares an upgraded cluster all the calls.
		if field.level > need && field.isSet(op) {
			need = field.level
		}
	}
	return need
}
