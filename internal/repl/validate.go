package repl

import (
	"bytes"
	"fmt"
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// ValidIno reports whether a site can have assigned an inode number. The upper half of the counter
// is excluded, so that a peer cannot exhaust it.
func ValidIno(i cfs.Ino) bool {
	return i.Site() <= 1 && i.Partition() == 0 && i.Counter() > 0 && i.Counter() <= cfs.MaxInoCounter/2
}

// IsPermissionXattr reports whether an extended attribute is a part of Permissions.
func IsPermissionXattr(name string) bool {
	return name == cfs.XattrACLAccess || name == cfs.XattrACLDefault || name == perm.CapabilityXattr
}

// Validate returns a cfs.Invalid error if no site can have written n.
func (n *Inode) Validate() error {
	if why := n.flaw(); why != "" {
		return cfs.Errorf("", cfs.Invalid, "inode %d: %s", uint64(n.Ino), why)
	}
	return nil
}

func (n *Inode) flaw() (why string) {
	n.Versions(func(v cfs.Version) {
		if v.Site > 1 || v.RepairSite > 1 {
			why = "a version names an unknown site"
		}
	})
	switch {
	case why != "":
		return why
	case !ValidIno(n.Ino):
		return "invalid number"
	case n.Latest() > math.MaxInt64:
		return "a version's time is out of range"
	case n.Ino == cfs.RootIno && len(n.Links) > 0:
		return "the root has a link"
	case n.Ino == cfs.RootIno && !n.Fits(cfs.ModeDir):
		return "the root is not a directory"
	case n.Birth != nil && (n.Content == nil || !n.Content.Whole || n.Permissions == nil || n.Times == nil):
		return "a register is missing"
	}
	for i := range n.Links {
		l := &n.Links[i]
		if l.ID != 0 && !ValidIno(cfs.Ino(l.ID)) || l.Place != (Place{}) && (!ValidIno(l.Dir) || l.Dir == n.Ino || !cfs.ValidName(l.Name)) {
			return fmt.Sprintf("invalid link %d", l.ID)
		}
	}
	for i := range n.Xattrs {
		if x := &n.Xattrs[i]; !x.valid() || x.Name == VolumeXattr && n.Ino == cfs.RootIno {
			return fmt.Sprintf("invalid extended attribute %.64q", x.Name)
		}
	}
	switch {
	case n.Content != nil && !n.Content.valid():
		return "invalid content"
	case n.Permissions != nil && !n.Permissions.valid():
		return "invalid permissions"
	case n.Birth != nil && (!n.Birth.valid() || !n.Fits(n.Birth.Type)):
		return "invalid type"
	}
	return ""
}

// Fits reports whether an inode of a type can have the registers in n.
func (n *Inode) Fits(typ uint32) bool {
	dir := typ == cfs.ModeDir
	for i := range n.Links {
		if dir && n.Links[i].ID != 0 {
			return false
		}
	}
	for i := range n.Xattrs {
		if !dir && n.Xattrs[i].Name == VolumeXattr {
			return false
		}
	}
	if c := n.Content; c != nil && typ != cfs.ModeRegular && (!c.Whole || c.Omitted || c.Size > 0 || len(c.Extents) > 0 || len(c.Digest) > 0) {
		return false
	}
	return (n.Birth == nil || n.Birth.Type == typ) && (dir || n.Permissions == nil || len(n.Permissions.DefaultACL) == 0)
}

func (b *Birth) valid() bool {
	switch b.Type {
	case cfs.ModeSymlink:
		return b.Target != "" && len(b.Target) <= cfs.MaxSymlink
	case cfs.ModeDir, cfs.ModeRegular, cfs.ModeFIFO, cfs.ModeSocket, cfs.ModeChar, cfs.ModeBlock:
		return b.Target == ""
	}
	return false
}

func (x *Xattr) valid() bool {
	if x.Name == VolumeXattr {
		return len(x.Value) == 0 || string(x.Value) == VolumeInherits
	}
	return cfs.CheckXattrName(x.Name) == cfs.KindOK && !IsPermissionXattr(x.Name) && len(x.Value) <= cfs.MaxXattrValue
}

func (x *Content) valid() bool {
	return x.Size <= cfs.MaxFileSize && (x.Cut == NoCut || x.Cut <= x.Size) && len(x.Digest) <= cfs.MaxXattrValue &&
		(x.Whole || !x.Omitted && len(x.Digest) == 0) && ValidExtents(x.Extents)
}

// ValidExtents reports whether one command could commit the extents.
func ValidExtents(xs []cfs.Extent) bool {
	for i := range xs {
		switch x := &xs[i]; {
		case x.Len == 0, x.Off > cfs.MaxFileSize, x.Len > cfs.MaxFileSize-x.Off, x.Kind > cfs.ExtentUnwritten,
			x.Kind == cfs.ExtentInline && (x.Len > cfs.MaxInline || uint64(len(x.Inline)) != x.Len),
			x.Kind == cfs.ExtentStripe && (uint64(x.StripeOff)+x.Len > uint64(x.StripeLen) || x.StripeLen > cfs.Geo4p2.MaxData()):
			return false
		}
	}
	return len(xs) <= cfs.MaxCommandExtents
}

func (p *Permissions) valid() bool {
	access, ok := canonicalACL(p.AccessACL)
	_, defaultOK := canonicalACL(p.DefaultACL)
	return ok && defaultOK && p.Mode&^cfs.ModePerm == 0 && len(p.Capability) <= cfs.MaxXattrValue &&
		(access == nil || !access.IsMode() && access.Mode() == p.Mode&0o777)
}

// canonicalACL parses an ACL that must be absent or in its stored form.
func canonicalACL(b []byte) (perm.ACL, bool) {
	if len(b) == 0 {
		return nil, true
	}
	a, k := perm.ParseACL(b)
	return a, k == cfs.KindOK && a != nil && len(b) <= cfs.MaxXattrValue && bytes.Equal(a.Encode(), b)
}
