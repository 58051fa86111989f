package perm

import "slices"

// HasGroup reports whether the ACL has an entry for the named group gid.
func (a ACL) HasGroup(gid uint32) bool {
	return slices.ContainsFunc(a, func(e aclEntry) bool { return e.tag == aclGroup && e.id == gid })
}

// WithGroup returns a copy of the ACL in which the named group gid, which must have no entry, has
// the permissions in grant. The other entries gain nothing from the wider mask.
func (a ACL) WithGroup(gid, grant uint32) ACL {
	_, mask, _ := a.classes()
	out := ACL{{aclGroup, uint16(grant), gid}, {aclMask, mask.perm | uint16(grant), aclNoID}}
	for _, e := range a {
		switch e.tag {
		case aclMask:
			continue
		case aclUser, aclGroupObj, aclGroup:
			e.perm &= mask.perm
		}
		out = append(out, e)
	}
	out.sort()
	return out
}

// WithoutGroup returns a copy of the ACL without the entry of the named group gid. If no named
// entry remains, the result is equivalent to a mode.
func (a ACL) WithoutGroup(gid uint32) ACL {
	out := slices.DeleteFunc(slices.Clone(a), func(e aclEntry) bool { return e.tag == aclGroup && e.id == gid })
	if len(out) != 4 {
		return out
	}
	owner, group, mask, other := out[0], out[1], out[2], out[3]
	group.perm &= mask.perm
	return ACL{owner, group, other}
}
