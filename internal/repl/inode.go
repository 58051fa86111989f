package repl

import (
	"cmp"

	"github.com/claudefs/claudefs/cfs"
)

// VolumeXattr names the register that says whether a directory is the root of a volume. It
// replicates like an extended attribute, but users cannot see or set it.
const VolumeXattr = "cfs.volume"

// VolumeInherits is the value of VolumeXattr for a volume that inherits user and group quotas,
// while the sites share policies. The value is empty otherwise.
const VolumeInherits = "\x01"

// NoCut is the Content.Cut of a change that truncates nothing.
const NoCut = ^uint64(0)

// Compare orders two versions of a register. The higher one wins.
func Compare(a, b cfs.Version) int {
	return cmp.Or(cmp.Compare(a.Time, b.Time), cmp.Compare(a.Site, b.Site), cmp.Compare(a.Repairs, b.Repairs), cmp.Compare(a.RepairSite, b.RepairSite))
}

// Includes returns the last write of each site that a version is, or is based on. It differs from
// Seen only for content that a rewound site wrote before it had regained its own earlier writes.
func Includes(v cfs.Version) [2]uint64 {
	v.Seen[v.Site&1] = max(v.Seen[v.Site&1], v.Time)
	return v.Seen
}

// Inode holds registers of an inode: those that an operation changed, or all of them if Birth is
// set. An inode that no longer has a name has only its removed links.
type Inode struct {
	Ino         cfs.Ino
	Birth       *Birth
	Links       []Link
	Content     *Content
	Permissions *Permissions
	Times       *Times
	Xattrs      []Xattr // sorted by name if Birth is set
}

// Code implements Message.
func (n *Inode) Code(c *Codec) {
	Uint(c, &n.Ino)
	Optional(c, &n.Birth, (*Birth).code)
	List(c, &n.Links, (*Link).Code)
	Optional(c, &n.Content, (*Content).Code)
	Optional(c, &n.Permissions, (*Permissions).code)
	Optional(c, &n.Times, (*Times).code)
	List(c, &n.Xattrs, (*Xattr).code)
}

// Birth is what an inode is created with, and replication never changes.
type Birth struct {
	Type             uint32 // the type bits of the mode
	Rdev             uint32
	BtimeNS, AtimeNS int64
	Target           string // of a symbolic link
}

func (b *Birth) code(c *Codec) {
	Uint(c, &b.Type)
	Uint(c, &b.Rdev)
	c.Int(&b.BtimeNS)
	c.Int(&b.AtimeNS)
	c.String(&b.Target)
}

// Place is a name in a directory. The zero Place is that of a removed link.
type Place struct {
	Dir  cfs.Ino
	Name string
}

// Link is the register of one name of an inode. A removed link is a tombstone.
type Link struct {
	ID uint64 // see cfs.Link
	Place
	Version cfs.Version
	// Saw is, for a removed link, the Seen of the content that the remover had.
	Saw [2]uint64
}

// Live reports whether the link has not been removed.
func (l *Link) Live() bool { return l.Dir != 0 }

// Code implements Message.
func (l *Link) Code(c *Codec) {
	Uint(c, &l.ID)
	Uint(c, &l.Dir)
	c.String(&l.Name)
	c.Version(&l.Version)
	Uint(c, &l.Saw[0])
	Uint(c, &l.Saw[1])
}

// Content is the register of a file's bytes and size. It is either the whole content or an edit of
// the version Base: a truncation at Cut, and then the ranges in Extents, as for cfs.OpWrite.
type Content struct {
	Version cfs.Version
	Base    cfs.Version
	Whole   bool
	// Omitted marks whole content whose extents are too many to include.
	Omitted bool
	Cut     uint64
	Size    uint64 // after the change
	Extents []cfs.Extent
	Digest  []byte // see cfs.XattrDigest; only with Whole
}

// Code implements Message.
func (x *Content) Code(c *Codec) {
	c.Version(&x.Version)
	c.Version(&x.Base)
	c.Flags(&x.Whole, &x.Omitted)
	cut := x.Cut + 1 // NoCut takes one byte
	if Uint(c, &cut); c.decoding {
		x.Cut = cut - 1
	}
	Uint(c, &x.Size)
	c.Extents(&x.Extents)
	c.Bytes(&x.Digest)
}

// Permissions is the register of everything that decides who may use an inode. Version.Seen covers
// the content for which set-ID bits and capabilities were granted.
type Permissions struct {
	Version                           cfs.Version
	Mode                              uint32 // without the type bits
	UID, GID                          uint32
	AccessACL, DefaultACL, Capability []byte
}

func (p *Permissions) code(c *Codec) {
	c.Version(&p.Version)
	Uint(c, &p.Mode)
	Uint(c, &p.UID)
	Uint(c, &p.GID)
	c.Bytes(&p.AccessACL)
	c.Bytes(&p.DefaultACL)
	c.Bytes(&p.Capability)
}

// Privileged reports whether running a regular file with these permissions grants privileges.
func (p *Permissions) Privileged() bool {
	const setgid = cfs.ModeSetgid | 0o010
	return p.Mode&cfs.ModeSetuid != 0 || p.Mode&setgid == setgid || p.Mode&0o111 != 0 && len(p.Capability) > 0
}

// Covers reports whether the permissions are safe for a version of a regular file's content: they
// grant no privileges, or were set by someone who had that content.
func (p *Permissions) Covers(content cfs.Version) bool {
	return !p.Privileged() || p.Version.Seen[content.Site&1] >= content.Time
}

// Merged returns the winner of two values of the register. Equal versions cover what either does.
func (p *Permissions) Merged(o *Permissions) *Permissions {
	switch order := Compare(p.Version, o.Version); {
	case order < 0:
		return o
	case order > 0 || Join(p.Version.Seen, o.Version.Seen) == p.Version.Seen:
		return p
	}
	both := *p
	both.Version.Seen = Join(p.Version.Seen, o.Version.Seen)
	return &both
}

// Join returns the later time of each site.
func Join(a, b [2]uint64) [2]uint64 { return [2]uint64{max(a[0], b[0]), max(a[1], b[1])} }

// Times is the register of the modification time. The access and change times belong to a site.
type Times struct {
	Version cfs.Version
	MtimeNS int64
}

func (t *Times) code(c *Codec) {
	c.Version(&t.Version)
	c.Int(&t.MtimeNS)
}

// Xattr is the register of an extended attribute that is not a part of the permissions.
type Xattr struct {
	Name    string
	Version cfs.Version
	Removed bool
	Value   []byte
}

func (x *Xattr) code(c *Codec) {
	c.String(&x.Name)
	c.Version(&x.Version)
	c.Flags(&x.Removed)
	c.Bytes(&x.Value)
}

// Versions calls fn with each version in n.
func (n *Inode) Versions(fn func(cfs.Version)) {
	for i := range n.Links {
		fn(n.Links[i].Version)
	}
	if n.Content != nil {
		fn(n.Content.Version)
	}
	if n.Permissions != nil {
		fn(n.Permissions.Version)
	}
	if n.Times != nil {
		fn(n.Times.Version)
	}
	for i := range n.Xattrs {
		fn(n.Xattrs[i].Version)
	}
}

// Latest returns the highest time in the versions of n.
func (n *Inode) Latest() (latest uint64) {
	n.Versions(func(v cfs.Version) { latest = max(latest, v.Time, v.Seen[0], v.Seen[1]) })
	return latest
}
