package perm

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// The encoding of an ACL in an extended attribute; see linux/posix_acl_xattr.h.
const (
	aclVersion    = 2
	aclHeaderSize = 4
	aclEntrySize  = 8
	aclNoID       = ^uint32(0)

	aclUserObj  = 0x01
	aclUser     = 0x02
	aclGroupObj = 0x04
	aclGroup    = 0x08
	aclMask     = 0x10
	aclOther    = 0x20
)

// aclEntry grants permissions to a class, or to the user or group id.
type aclEntry struct {
	tag  uint16
	perm uint16
	id   uint32
}

// ACL is a POSIX ACL.
type ACL []aclEntry

// ParseACL decodes the value of an ACL's extended attribute. An ACL without entries is nil. An
// invalid one is rejected with the same error as in Linux.
func ParseACL(b []byte) (ACL, cfs.Kind) {
	switch {
	case len(b) < aclHeaderSize:
		return nil, cfs.Invalid
	case binary.LittleEndian.Uint32(b) != aclVersion:
		return nil, cfs.Unsupported
	}
	b = b[aclHeaderSize:]
	if len(b)%aclEntrySize != 0 {
		return nil, cfs.Invalid
	}
	if len(b) == 0 {
		return nil, cfs.KindOK
	}
	a := make(ACL, 0, len(b)/aclEntrySize)
	for ; len(b) > 0; b = b[aclEntrySize:] {
		e := aclEntry{binary.LittleEndian.Uint16(b), binary.LittleEndian.Uint16(b[2:]), binary.LittleEndian.Uint32(b[4:])}
		switch e.tag {
		case aclUser, aclGroup:
			if e.id == aclNoID {
				return nil, cfs.Invalid
			}
		default:
			e.id = aclNoID
		}
		a = append(a, e)
	}
	if !a.valid() {
		return nil, cfs.Invalid
	}
	return a, cfs.KindOK
}

// ModeACL returns the ACL that is equivalent to the permission bits of a mode.
func ModeACL(mode uint32) ACL {
	a := ACL{{aclUserObj, 0, aclNoID}, {aclGroupObj, 0, aclNoID}, {aclOther, 0, aclNoID}}
	a.Chmod(mode)
	return a
}

// UserACL returns an ACL that admits only the owner, with its bits in mode, and the user uid, with
// the permissions in grant.
func UserACL(mode, uid, grant uint32) ACL {
	return ACL{
		{aclUserObj, uint16(mode >> 6 & 7), aclNoID}, {aclUser, uint16(grant), uid},
		{aclGroupObj, 0, aclNoID}, {aclMask, uint16(grant), aclNoID}, {aclOther, 0, aclNoID},
	}
}

// valid reports whether the entries are in order: owner, named users, group, named groups, mask and
// others. The mask is required if there are named entries.
func (a ACL) valid() bool {
	next, named := uint16(aclUserObj), false // the least tag that may follow
	for _, e := range a {
		if e.perm&^7 != 0 || next == 0 {
			return false
		}
		switch {
		case e.tag == aclUserObj && next == aclUserObj:
			next = aclUser
		case e.tag == aclUser && next == aclUser:
			named = true
		case e.tag == aclGroupObj && next == aclUser:
			next = aclGroup
		case e.tag == aclGroup && next == aclGroup:
			named = true
		case e.tag == aclMask && next == aclGroup:
			next = aclOther
		case e.tag == aclOther && (next == aclOther || next == aclGroup && !named):
			next = 0
		default:
			return false
		}
	}
	return next == 0
}

// Encode returns the value of the ACL's extended attribute.
func (a ACL) Encode() []byte {
	b := make([]byte, 0, aclHeaderSize+aclEntrySize*len(a))
	b = binary.LittleEndian.AppendUint32(b, aclVersion)
	for _, e := range a {
		b = binary.LittleEndian.AppendUint16(b, e.tag)
		b = binary.LittleEndian.AppendUint16(b, e.perm)
		b = binary.LittleEndian.AppendUint32(b, e.id)
	}
	return b
}

// classes returns the entries that correspond to the mode bits. The group bits correspond to the
// mask, if there is one.
func (a ACL) classes() (user, group, other *aclEntry) {
	for i := range a {
		switch e := &a[i]; e.tag {
		case aclUserObj:
			user = e
		case aclGroupObj, aclMask: // the mask comes later
			group = e
		case aclOther:
			other = e
		}
	}
	return user, group, other
}

// IsMode reports whether the ACL is equivalent to a mode.
func (a ACL) IsMode() bool { return len(a) == 3 }

// Mode returns the permission bits that correspond to the ACL.
func (a ACL) Mode() uint32 {
	user, group, other := a.classes()
	return uint32(user.perm)<<6 | uint32(group.perm)<<3 | uint32(other.perm)
}

// PlainMode returns the widest permission bits with which a file that has no ACL, and the same
// owner and group, admits no user whom the ACL refuses.
func (a ACL) PlainMode() uint32 {
	user, mask, other := a.classes()
	if mask.perm == 0 { // Linux then ignores the named entries.
		return a.Mode()
	}
	groupBits, otherBits := mask.perm, other.perm
	for _, e := range a {
		// A named user may or may not be in the file's group. A named group takes nothing from that
		// group's members, because any matching group entry admits them.
		if e.tag == aclUser || e.tag == aclGroupObj {
			groupBits &= e.perm
		}
		if e.tag == aclUser || e.tag == aclGroup {
			otherBits &= e.perm & mask.perm
		}
	}
	return uint32(user.perm)<<6 | uint32(groupBits)<<3 | uint32(otherBits)
}

// Chmod updates the ACL in place for a new mode.
func (a ACL) Chmod(mode uint32) {
	user, group, other := a.classes()
	user.perm, group.perm, other.perm = uint16(mode>>6&7), uint16(mode>>3&7), uint16(mode&7)
}

// Inherit turns a default ACL, in place, into the access ACL of an inode that is created with mode.
// It returns the inode's mode.
func (a ACL) Inherit(mode uint32) uint32 {
	a.Chmod(mode & a.Mode())
	return mode&^0o777 | a.Mode()
}

// MapIDs replaces the IDs of the named users and groups in place, and sorts the entries again. It
// returns false if user or group does, and the ACL is then unusable.
func (a ACL) MapIDs(user, group func(uint32) (uint32, bool)) bool {
	for i := range a {
		ok := true
		switch e := &a[i]; e.tag {
		case aclUser:
			e.id, ok = user(e.id)
		case aclGroup:
			e.id, ok = group(e.id)
		}
		if !ok {
			return false
		}
	}
	a.sort()
	return true
}

func (a ACL) sort() {
	slices.SortStableFunc(a, func(x, y aclEntry) int { return cmp.Or(cmp.Compare(x.tag, y.tag), cmp.Compare(x.id, y.id)) })
}

// allows reports whether the ACL of an inode in group gid grants want to a caller who is not its
// owner.
func (a ACL) allows(cred cfs.Cred, gid, want uint32) bool {
	_, group, _ := a.classes()
	mask := uint32(7)
	if group.tag == aclMask {
		mask = uint32(group.perm)
	}
	member := false
	for _, e := range a {
		has := uint32(e.perm)&want == want
		switch {
		case e.tag == aclUser && e.id == cred.UID:
			return has && mask&want == want
		case e.tag == aclGroupObj && InGroup(cred, gid), e.tag == aclGroup && InGroup(cred, e.id):
			if member = true; has {
				return mask&want == want
			}
		case e.tag == aclOther:
			return has && !member
		}
	}
	return false
}
