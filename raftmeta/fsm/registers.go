package fsm

import (
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// extentOverhead is about the encoded size of an extent without inline bytes.
const extentOverhead = 32

// registers returns the registers of an inode, without its links, extents and extended attributes.
func (vw *view) registers(n *schema.Inode) repl.Inode {
	out := repl.Inode{
		Ino:         n.Ino,
		Birth:       &repl.Birth{Type: n.Mode & cfs.ModeType, Rdev: n.Rdev, BtimeNS: n.BtimeNS, AtimeNS: n.AtimeNS},
		Content:     &repl.Content{Version: n.Versions.Content, Whole: true},
		Permissions: vw.permissions(n),
		Times:       &repl.Times{Version: n.Versions.Times, MtimeNS: n.MtimeNS},
	}
	switch out.Birth.Type {
	case cfs.ModeRegular:
		out.Content.Size = n.Size
	case cfs.ModeSymlink:
		target, _ := txn.Load(&vw.View, schema.TargetKey(n.Ino), schema.DecodeBytes)
		out.Birth.Target = string(target)
	}
	if n.Flags&schema.HasDigest != 0 {
		out.Content.Digest = vw.xattr(n.Ino, cfs.XattrDigest)
	}
	return out
}

func (vw *view) permissions(n *schema.Inode) *repl.Permissions {
	p := &repl.Permissions{Version: n.Versions.Permissions, Mode: n.Mode & cfs.ModePerm, UID: n.UID, GID: n.GID}
	if n.Flags&schema.HasACL != 0 {
		p.AccessACL = vw.xattr(n.Ino, cfs.XattrACLAccess)
	}
	if n.Flags&schema.HasDefaultACL != 0 {
		p.DefaultACL = vw.xattr(n.Ino, cfs.XattrACLDefault)
	}
	if !n.IsNew() || vw.merging {
		p.Capability = vw.xattr(n.Ino, perm.CapabilityXattr)
	}
	return p
}

// xattr returns the value of an extended attribute. It is nil if that is absent or empty.
func (vw *view) xattr(i cfs.Ino, name string) []byte {
	v, _ := txn.Load(&vw.View, schema.XattrKey(i, name), schema.DecodeBytes)
	return v
}

// xattrRegister returns the register of an extended attribute, whether or not the inode has it.
func (vw *view) xattrRegister(n *schema.Inode, name string) repl.Xattr {
	x, present := repl.Xattr{Name: name}, n.IsVolumeRoot
	if name != repl.VolumeXattr {
		x.Value, present = txn.Load(&vw.View, schema.XattrKey(n.Ino, name), schema.DecodeBytes)
	} else if present && vw.features().policyEpoch.Shared() && len(vw.volume(n.Volume).ChargedTo) > 0 {
		x.Value = []byte(repl.VolumeInherits)
	}
	x.Removed = !present
	var versioned bool
	if x.Version, versioned = txn.Load(&vw.View, schema.XattrVersionKey(n.Ino, name), schema.DecodeVersion); !versioned {
		s, _ := txn.Load(&vw.View, schema.XattrTombstoneKey(n.Ino, name), schema.DecodeTombstone)
		x.Version = s.Version
	}
	return x
}

// xattrRegisters returns the registers of the extended attributes that an inode has, by name.
func (vw *view) xattrRegisters(n *schema.Inode) (all []repl.Xattr) {
	if vw.inodeHasXattrs(n, n.Ino+xattrLookahead) {
		for _, key := range vw.AllKeys(schema.XattrKey(n.Ino, "")) {
			if name := string(key[9:]); !repl.IsPermissionXattr(name) && name != cfs.XattrDigest {
				all = append(all, vw.xattrRegister(n, name))
			}
		}
	}
	if n.IsVolumeRoot && n.Ino != cfs.RootIno {
		all = append(all, vw.xattrRegister(n, repl.VolumeXattr))
	}
	sortXattrs(all)
	return all
}

func sortXattrs(all []repl.Xattr) {
	slices.SortFunc(all, func(a, b repl.Xattr) int { return strings.Compare(a.Name, b.Name) })
}

// liveLinks returns all names of an inode.
func (qr *querier) liveLinks(n *schema.Inode) (links []repl.Link) {
	if n.Link.Dir != 0 {
		links = append(links, register(n.Link))
	}
	if n.IsDir() || int(n.Nlink) == len(links) {
		return links
	}
	prefix := schema.Key(schema.PrefixLink, uint64(n.Ino))
	qr.Scan(prefix, schema.After(prefix), func(k, v []byte) bool {
		l, ok := schema.DecodeLink(k, v)
		if links = append(links, register(l)); !ok {
			qr.Corrupt(k)
		}
		return ok
	})
	return links
}

// extentPage returns up to limit extents of a file from an offset on, and fewer if their inline
// bytes would not fit a message. It reports whether there are more.
func (vw *view) extentPage(n *schema.Inode, off uint64, limit int) (xs []cfs.Extent, more bool) {
	const step = maxListingInline / cfs.MaxInline
	for more = true; more && len(xs) < limit && extentBytes(xs) < maxListingInline/2; {
		var rows []cfs.Extent
		if rows, more = vw.fileRows(n, off, schema.Forever, min(step, limit-len(xs))); len(rows) == 0 {
			break
		}
		if rows[0].Off < off { // Restriping has merged it with the one before.
			rows[0] = rows[0].Slice(off, rows[0].End())
		}
		xs, off = append(xs, rows...), rows[len(rows)-1].End()
	}
	return xs, more
}

func extentBytes(xs []cfs.Extent) (size int) {
	for i := range xs {
		size += extentOverhead + len(xs[i].Inline)
	}
	return size
}
