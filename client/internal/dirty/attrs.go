package dirty

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// Attrs is a sequence of attribute changes, coalesced into one. The zero value changes nothing.
type Attrs struct {
	mask cfs.SetMask
	attr cfs.Attr
	// allocated is the number of bytes from offset 0 that fallocate has allocated.
	allocated uint64
}

// Blocks returns the number of 512-byte blocks that hold a number of bytes.
func Blocks(bytes uint64) uint64 { return (bytes + 511) / 512 }

func setIf[T any](mask, bit cfs.SetMask, to *T, v T) {
	if mask&bit != 0 {
		*to = v
	}
}

func (d *Attrs) size() uint64 {
	if d.mask&cfs.SetSize == 0 {
		return 0
	}
	return d.attr.Size
}

// Apply makes the change to a. The size and the ctime only grow, because a may already include a
// later change.
func (d *Attrs) Apply(a *cfs.Attr) {
	if d.mask&cfs.SetKillPriv != 0 {
		a.Mode = perm.ClearSetID(a.Mode, true)
	}
	setIf(d.mask, cfs.SetMode, &a.Mode, a.Mode&cfs.ModeType|d.attr.Mode&cfs.ModePerm)
	setIf(d.mask, cfs.SetUID, &a.UID, d.attr.UID)
	setIf(d.mask, cfs.SetGID, &a.GID, d.attr.GID)
	setIf(d.mask, cfs.SetAtime, &a.AtimeNS, d.attr.AtimeNS)
	setIf(d.mask, cfs.SetMtime, &a.MtimeNS, d.attr.MtimeNS)
	setIf(d.mask, cfs.SetCtime, &a.CtimeNS, max(a.CtimeNS, d.attr.CtimeNS))
	setIf(d.mask, cfs.SetSize, &a.Size, max(a.Size, d.attr.Size))
	a.Blocks = max(a.Blocks, Blocks(d.allocated))
}

// Add appends a change that is made at nowNS. mode is the inode's mode before it.
func (d *Attrs) Add(mask cfs.SetMask, a *cfs.Attr, mode uint32, nowNS int64) {
	if mask&cfs.SetMode != 0 {
		mode = a.Mode & cfs.ModePerm
		d.attr.Mode = mode
	}
	if mask&cfs.SetKillPriv != 0 && (mask|d.mask)&cfs.SetMode != 0 {
		// The commit clears the privileges first and then sets the mode, so that must not bring
		// them back.
		d.attr.Mode = perm.ClearSetID(mode, true)
	}
	setIf(mask, cfs.SetUID, &d.attr.UID, a.UID)
	setIf(mask, cfs.SetGID, &d.attr.GID, a.GID)
	setIf(mask, cfs.SetSize, &d.attr.Size, a.Size)
	setIf(mask, cfs.SetAtime, &d.attr.AtimeNS, a.AtimeNS)
	setIf(mask, cfs.SetAtimeNow, &d.attr.AtimeNS, nowNS)
	// A change of size sets the mtime, unless the same call names one.
	setIf(mask, cfs.SetSize, &d.attr.MtimeNS, nowNS)
	setIf(mask, cfs.SetMtime, &d.attr.MtimeNS, a.MtimeNS)
	setIf(mask, cfs.SetMtimeNow, &d.attr.MtimeNS, nowNS)
	d.attr.CtimeNS = max(d.attr.CtimeNS, nowNS)

	// "Now" is the time of the call and not that of the commit, so it becomes an explicit time.
	d.mask |= mask&(cfs.SetMode|cfs.SetUID|cfs.SetGID|cfs.SetSize|cfs.SetAtime|cfs.SetMtime|cfs.SetKillPriv) | cfs.SetCtime
	if mask&cfs.SetAtimeNow != 0 {
		d.mask |= cfs.SetAtime
	}
	if mask&(cfs.SetMtimeNow|cfs.SetSize) != 0 {
		d.mask |= cfs.SetMtime
	}
}

// followedBy returns the combination of d and later changes.
func (d Attrs) followedBy(later Attrs) Attrs {
	a := d.attr
	later.Apply(&a)
	if later.mask&cfs.SetKillPriv != 0 && later.mask&cfs.SetMode == 0 && d.mask&cfs.SetMode != 0 {
		a.Mode = perm.ClearSetID(d.attr.Mode, true)
	}
	return Attrs{d.mask | later.mask, a, max(d.allocated, later.allocated)}
}

// appendOps appends the operations that commit the changes to a file of a size, whose last write or
// explicit mtime was mtimeNS.
func (d *Attrs) appendOps(command []cfs.Op, i cfs.Ino, size uint64, mtimeNS int64) []cfs.Op {
	mask, a := d.mask&^(cfs.SetKillPriv|cfs.SetCtime), d.attr
	if d.attr.Size <= size {
		// A deferred size only extends. Later writes have outgrown it, and must not be cut off.
		mask &^= cfs.SetSize
	}
	if mask&(cfs.SetSize|cfs.SetMtime) == cfs.SetSize {
		// A later write has superseded the mtime. Without one, the leader would use its own time.
		mask, a.MtimeNS = mask|cfs.SetMtime, mtimeNS
	}
	if d.allocated > 0 {
		// An allocation fills only holes, so it may follow later writes. It sets the mtime like one.
		command = append(command, cfs.Op{
			Kind: cfs.OpWrite, Ino: i, KeepSize: true, Attr: cfs.Attr{MtimeNS: a.CtimeNS},
			Extents: []cfs.Extent{{Len: d.allocated, Kind: cfs.ExtentUnwritten}},
		})
		mask, a.MtimeNS = mask|cfs.SetMtime, mtimeNS
	}
	if d.mask&cfs.SetKillPriv != 0 {
		// This comes first, because a later chmod may have restored some of the bits.
		command = append(command, cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetKillPriv, AtNS: a.CtimeNS})
	}
	return append(command, cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: mask, Attr: a, AtNS: a.CtimeNS})
}
