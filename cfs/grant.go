package cfs

// GrantID identifies a grant. It is random, so that a restored cluster does not reuse one. Zero
// means that a client is not confined.
type GrantID uint64

// The limits of grants and rate limits.
const (
	MaxGrants         = 4096
	MaxGrantVolumes   = 16
	MaxGrantPath      = 512 // bytes
	MaxGrantAncestors = 128
	MaxClientLimits   = 4096
)

// GrantMode is what a grant allows in a volume. A higher mode allows more. The numbers are stable.
type GrantMode uint8

// The modes of a grant.
const (
	// GrantNone allows nothing. A grant lists a volume that it has lost in this mode, so that
	// clients refuse writes to files that they still have open.
	GrantNone GrantMode = iota
	GrantReadOnly
	// GrantClosing precedes the loss of write access. Clients buffer no new changes, and servers
	// still accept them.
	GrantClosing
	GrantReadWrite
)

// GrantMerged, in the Flags of OpSetGrant, marks a change that follows the other site. It gets no
// version of its own.
const GrantMerged uint32 = 1

// NoVolume is the GrantVolume.Volume of a directory that the other site has granted, and that is no
// volume here.
const NoVolume = ^VolumeID(0) - 1

// GrantVolume gives access to a volume and to those nested in it.
type GrantVolume struct {
	Volume VolumeID
	Root   Ino
	Path   string // of Root when it was granted, which is where clients see it
	Mode   GrantMode
}

// Grant confines the clients whose certificates name it to some volumes.
type Grant struct {
	ID         GrantID
	Name       string
	Generation uint64 // rises when access is taken away, which invalidates all tickets
	ChangedNS  int64  // rises with each change
	Volumes    []GrantVolume
	Limit      RateLimit // for all its clients together
	// Ancestors are the directories above the volumes, whose permissions bind its clients. A grant
	// from below LevelPolicies has none.
	Ancestors []GrantAncestor
	// Unprivileged keeps its clients from making file capabilities, and the files that
	// perm.IsPrivileged describes. It needs LevelDurability.
	Unprivileged bool
}

// GrantAncestor is a directory, and its path when a volume below it was granted.
type GrantAncestor struct {
	Path string
	Ino  Ino
}

// AncestorPermissions are the present permissions of a GrantAncestor.
type AncestorPermissions struct {
	Path           string
	Mode, UID, GID uint32
	ACL            string // the value of XattrACLAccess, or empty
}

// Restricts reports whether some user may be unable to search the directory.
func (p AncestorPermissions) Restricts() bool { return p.Mode&0o111 != 0o111 || p.ACL != "" }

// Confinement is what a confined client knows about its grant.
type Confinement struct {
	Grant Grant
	// ReadOnly lists the volumes within the grant's that it must not change, in ascending order.
	ReadOnly  []VolumeID
	Ancestors []AncestorPermissions
}

// Ticket lets the clients of a grant read a stripe, and refer to it.
type Ticket [16]byte

// RateLimit bounds the metadata operations and the bytes of file data per second. Zero means no
// limit.
type RateLimit struct{ Ops, Bytes uint64 }

// ClientLimit is the rate limit of the clients that use a certificate's key.
type ClientLimit struct {
	Key   string
	Limit RateLimit
}

// MixedRow is an extent of a volume that is to be copied out of its stripe, because that has dead
// bytes, or may have bytes from outside a grant.
type MixedRow struct {
	ExtentRow
	Volume VolumeID
}

// GrantFaultKind says how a path of a grant differs from that path on other clients. The numbers
// are stable.
type GrantFaultKind uint8

// The kinds of GrantFault.
const (
	GrantMoved         GrantFaultKind = iota + 1 // it is at Other, or else was replaced
	GrantBypassesMode                            // the permissions of Other do not bind the clients
	GrantBypassesQuota                           // the user and group quotas of Other do not apply
)

// GrantFault describes one path of a grant.
type GrantFault struct {
	Kind               GrantFaultKind
	Grant, Path, Other string
}
