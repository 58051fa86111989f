package cfs

// OwnerKind says whether an ID is that of a user or of a group. The numbers are stable.
type OwnerKind uint8

// The kinds of owners.
const (
	OwnerUser OwnerKind = iota + 1
	OwnerGroup
)

// String returns "user" or "group".
func (k OwnerKind) String() string {
	if k == OwnerGroup {
		return "group"
	}
	return "user"
}

// DefaultOwner is the ID whose quota applies to all owners without their own, except for ID 0.
const DefaultOwner = ^uint32(0)

// OwnerQuota is the usage and the quota of a user or a group in a volume, without nested volumes.
type OwnerQuota struct {
	Kind OwnerKind
	ID   uint32
	// Quota has zero where the default applies, and NoLimit for an exemption from it.
	Quota         Quota
	Bytes, Inodes uint64
}

// Effective returns the limits that apply, given the default of the owner's kind. Zero means no
// limit.
func (o OwnerQuota) Effective(defaults Quota) Quota {
	pick := func(own, fallback uint64) uint64 {
		if own == 0 && o.ID != 0 {
			own = fallback
		}
		if own == NoLimit {
			return 0
		}
		return own
	}
	return Quota{Bytes: pick(o.Quota.Bytes, defaults.Bytes), Inodes: pick(o.Quota.Inodes, defaults.Inodes)}
}

// Position returns the owner's place in the order of QueryOwnerQuotas.
func (o OwnerQuota) Position() uint64 { return uint64(o.Kind)<<32 | uint64(o.ID) }
