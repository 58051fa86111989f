package schema

import "github.com/claudefs/claudefs/cfs"

// Inode is the record of an inode.
type Inode struct {
	cfs.Attr
	Parent cfs.Ino // of a directory
	Stored uint64  // bytes of its extent rows, including dead ones above the cut

	Flags   uint8 // see inodeFlags
	Hints   Hints
	HighMap uint32 // map of the rows at and above the cut
	Cut     uint64 // offset of an unfinished truncation, or 0

	// The extension, which an inode gets when it is first stored at cfs.LevelVolumes.
	Extended     bool
	IsVolumeRoot bool
	// IsShared marks an inode that snapshots outside its volume may contain.
	IsShared bool
	Born     uint64   // log index of its creation
	Link     cfs.Link // one of its names, or zero; the others have rows
	Versions cfs.Versions
	// Entries records the last sessions to change a directory's entries, with times in Unix seconds.
	Entries LastChange
	// Changes is nil unless the inode was last changed while a session was absent.
	Changes *Changes

	// Claimant is that of the directory entry by which the inode was found. It is not stored.
	Claimant Claimant

	// Was has the values of the stored row, for comparison with the new ones.
	Was struct {
		Gen    uint64
		Volume cfs.VolumeID
		Stored uint64

		Nlink, Mode, UID, GID uint32
		MtimeNS               int64
		Versions              cfs.Versions
	}
}

// The flags of an inode. Those for attributes save a lookup for inodes that have none.
const (
	HasACL uint8 = 1 << iota
	HasDefaultACL
	// Linkable marks a file that was created without a name, and may still get one.
	Linkable
	// HasDigest marks a file with a cfs.XattrDigest row.
	HasDigest
	inodeFlags = HasACL | HasDefaultACL | Linkable | HasDigest
)

// Hints are facts about an inode's other rows, from cfs.LevelContainment on. A hint that is not set
// means that the fact is unknown.
type Hints uint8

const (
	// NoXattrs marks an inode without extended attributes.
	NoXattrs Hints = 1 << iota
	// SoleInline marks a file whose only extent is inline, and covers its first Stored bytes.
	SoleInline
	allHints = NoXattrs | SoleInline
)

// ACLFlag returns the inode flag for the name of an ACL attribute, and 0 for other names.
func ACLFlag(name string) uint8 {
	switch name {
	case cfs.XattrACLAccess:
		return HasACL
	case cfs.XattrACLDefault:
		return HasDefaultACL
	}
	return 0
}

// Flags that are not in Inode.Flags. Most only say which parts a record has.
const (
	hasHints   uint8 = 1 << 4
	isScratch  uint8 = 1 << 5
	isExtended uint8 = 1 << 6
	isCut      uint8 = 1 << 7
)

// The flags of the extension.
const (
	extVolumeRoot uint8 = 1 << iota
	extShared
	extSnapshots
	extLink
	extVersions
	extEntries
	extChanges
	extContent
)

// InodeKey returns the key of an inode.
func InodeKey(i cfs.Ino) []byte { return Key(PrefixInode, uint64(i)) }

// TargetKey returns the key of a symbolic link's target.
func TargetKey(i cfs.Ino) []byte { return Key(PrefixTarget, uint64(i)) }

// XattrKey returns the key of an extended attribute.
func XattrKey(i cfs.Ino, name string) []byte {
	return append(Key(PrefixXattr, uint64(i)), name...)
}

// MarkStored sets Was to the current values.
func (n *Inode) MarkStored() {
	w := &n.Was
	w.Gen, w.Volume, w.Stored = n.Gen, n.Volume, n.Stored
	w.Nlink, w.Mode, w.UID, w.GID, w.MtimeNS, w.Versions = n.Nlink, n.Mode, n.UID, n.GID, n.MtimeNS, n.Versions
}

// IsNew reports whether the inode has never been stored.
func (n *Inode) IsNew() bool { return n.Was.Mode == 0 }

// blocks returns Attr.Blocks.
func (n *Inode) blocks() uint64 { return (n.Stored + 511) / 512 }

// MapAt returns the extent map for an offset. No row spans the cut.
func (n *Inode) MapAt(off uint64) uint32 {
	if n.Cut > 0 && off >= n.Cut {
		return n.HighMap
	}
	return n.Map
}

// Holds reports whether a row of a map, at an offset, is a part of the file.
func (n *Inode) Holds(m uint32, off uint64) bool { return n.MapAt(off) == m }

// EncodeInode encodes an inode.
func EncodeInode(n *Inode) []byte { return newEncoder(112).Inode(n) }

// Inode encodes an inode.
func (e *Encoder) Inode(n *Inode) []byte {
	n.Blocks = n.blocks()
	e.attr(&n.Attr)
	e.u64(uint64(n.Parent))
	e.u64(n.Stored)
	flags := n.Flags | FlagIf(n.Hints != 0, hasHints) | FlagIf(n.Cut > 0, isCut) | FlagIf(n.Extended, isExtended) | FlagIf(n.Scratch, isScratch)
	if flags != 0 {
		e.u8(flags)
	}
	if n.Hints != 0 {
		e.u8(uint8(n.Hints))
	}
	if n.Cut > 0 {
		e.u32(n.HighMap)
		e.u64(n.Cut)
	}
	if n.Extended {
		e.extension(n)
	}
	return e.b
}

func (e *Encoder) extension(n *Inode) {
	versioned := n.Versions != cfs.Versions{}
	e.u8(FlagIf(n.IsVolumeRoot, extVolumeRoot) | FlagIf(n.IsShared, extShared) | FlagIf(n.HasSnapshots, extSnapshots) |
		FlagIf(n.Link.Dir != 0, extLink) | FlagIf(versioned, extVersions) |
		FlagIf(n.Entries.By != 0, extEntries) | FlagIf(n.Changes != nil, extChanges) | FlagIf(n.ContentGen != 0, extContent))
	e.u32(uint32(n.Volume))
	e.u64(n.Born)
	if n.Link.Dir != 0 {
		e.u64(uint64(n.Link.Dir))
		e.u8(uint8(len(n.Link.Name)))
		e.b = append(e.b, n.Link.Name...)
		e.Link(&n.Link)
	}
	if versioned {
		e.Version(&n.Versions.Content)
		e.Version(&n.Versions.Permissions)
		e.Version(&n.Versions.Times)
	}
	if n.Entries.By != 0 {
		e.lastChange(n.Entries)
	}
	if n.Changes != nil {
		for _, c := range n.Changes.Aspects {
			e.lastChange(c)
		}
		e.uvarint(uint64(n.Changes.Absentee))
	}
	if n.ContentGen != 0 {
		e.uvarint(n.ContentGen)
	}
}

// DecodeInode decodes an inode.
func DecodeInode(b []byte) (*Inode, bool) {
	d := newDecoder(b)
	n := &Inode{Attr: d.attr(), Parent: cfs.Ino(d.u64()), Stored: d.u64()}
	if len(d.b) > 0 {
		flags := d.u8()
		n.Flags, n.Scratch = flags&^(hasHints|isCut|isExtended|isScratch), flags&isScratch != 0
		if flags&hasHints != 0 {
			n.Hints = Hints(d.u8())
			d.bad = d.bad || n.Hints == 0 || n.Hints&^allHints != 0
		}
		if flags&isCut != 0 {
			n.HighMap, n.Cut = d.u32(), d.u64()
			d.bad = d.bad || n.Cut == 0
		}
		if flags&isExtended != 0 {
			d.extension(n)
		}
		d.bad = d.bad || flags == 0 || n.Flags > inodeFlags
	}
	n.MarkStored()
	return n, d.ok() && n.Blocks == n.blocks()
}

func (d *decoder) extension(n *Inode) {
	flags := d.u8()
	n.Extended, n.IsVolumeRoot, n.IsShared, n.HasSnapshots = true, flags&extVolumeRoot != 0, flags&extShared != 0, flags&extSnapshots != 0
	n.Volume, n.Born = cfs.VolumeID(d.u32()), d.u64()
	if flags&extLink != 0 {
		n.Link.Dir = cfs.Ino(d.u64())
		n.Link.Name = string(d.take(int(d.u8())))
		d.link(&n.Link)
		d.bad = d.bad || n.Link.Dir == 0
	}
	if flags&extVersions != 0 {
		n.Versions = cfs.Versions{Content: d.version(), Permissions: d.version(), Times: d.version()}
		d.bad = d.bad || n.Versions == cfs.Versions{}
	}
	if flags&extEntries != 0 {
		n.Entries = d.lastChange()
		d.bad = d.bad || n.Entries.By == 0
	}
	if flags&extChanges != 0 {
		n.Changes = new(Changes)
		for i := range n.Changes.Aspects {
			n.Changes.Aspects[i] = d.lastChange()
		}
		n.Changes.Absentee = cfs.SessionID(d.uvarint())
	}
	if flags&extContent != 0 {
		n.ContentGen = d.uvarint()
		d.bad = d.bad || n.ContentGen == 0
	}
}

func (e *Encoder) attr(a *cfs.Attr) {
	e.u64(uint64(a.Ino))
	e.u32(a.Mode)
	e.u32(a.Nlink)
	e.u32(a.UID)
	e.u32(a.GID)
	e.u32(a.Rdev)
	e.u64(a.Size)
	e.u64(a.Blocks)
	e.u32(a.Map)
	e.u64(a.Gen)
	e.u64(uint64(a.AtimeNS))
	e.u64(uint64(a.MtimeNS))
	e.u64(uint64(a.CtimeNS))
	e.u64(uint64(a.BtimeNS))
	e.u64(uint64(a.Owner))
}

func (d *decoder) attr() (a cfs.Attr) {
	a.Ino = cfs.Ino(d.u64())
	a.Mode = d.u32()
	a.Nlink = d.u32()
	a.UID = d.u32()
	a.GID = d.u32()
	a.Rdev = d.u32()
	a.Size = d.u64()
	a.Blocks = d.u64()
	a.Map = d.u32()
	a.Gen = d.u64()
	a.AtimeNS = int64(d.u64())
	a.MtimeNS = int64(d.u64())
	a.CtimeNS = int64(d.u64())
	a.BtimeNS = int64(d.u64())
	a.Owner = cfs.SessionID(d.u64())
	return a
}
