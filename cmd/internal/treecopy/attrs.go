package treecopy

import "github.com/claudefs/claudefs/cfs"

const setTimes = cfs.SetAtime | cfs.SetMtime

// copiedAttr returns the attributes that a copy takes from its source.
func copiedAttr(src *inode) cfs.Attr {
	return cfs.Attr{Mode: src.Mode, UID: src.UID, GID: src.GID, Rdev: src.Rdev, AtimeNS: src.AtimeNS, MtimeNS: src.MtimeNS}
}

// inheritedACLs names the ACLs that a new inode may have got from its directory.
func inheritedACLs(e *entry) []cfs.Xattr {
	switch {
	case !e.mayInherit() || e.src.Mode&cfs.ModeType == cfs.ModeSymlink:
		return nil
	case e.src.IsDir():
		return []cfs.Xattr{{Name: cfs.XattrACLAccess}, {Name: cfs.XattrACLDefault}}
	}
	return []cfs.Xattr{{Name: cfs.XattrACLAccess}}
}

// attrOps returns the operations that remove the stale extended attributes of dst, and give it all
// attributes of src. The order matters: an ACL changes the mode, and a new size drops the digest.
func attrOps(dst cfs.Ino, src *inode, d details, stale []cfs.Xattr) (ops []cfs.Op) {
	for _, x := range stale {
		ops = append(ops, cfs.Op{Kind: cfs.OpRemoveXattr, Ino: dst, Name: x.Name})
	}
	for _, x := range d.xattrs {
		ops = append(ops, cfs.Op{Kind: cfs.OpSetXattr, Ino: dst, Name: x.Name, Value: x.Value})
	}
	set := cfs.Op{Kind: cfs.OpSetAttr, Ino: dst, Mask: cfs.SetUID | cfs.SetGID | cfs.SetMode | setTimes, Attr: copiedAttr(src)}
	switch set.Attr.Mode &= cfs.ModePerm; src.Mode & cfs.ModeType {
	case cfs.ModeSymlink:
		set.Mask &^= cfs.SetMode
	case cfs.ModeRegular:
		set.Mask, set.Attr.Size = set.Mask|cfs.SetSize, src.Size
	}
	if ops = append(ops, set); d.digest != nil {
		ops = append(ops, cfs.Op{Kind: cfs.OpSetXattr, Ino: dst, Name: cfs.XattrDigest, Value: d.digest})
	}
	return ops
}
