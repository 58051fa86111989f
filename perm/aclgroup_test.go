package perm

import (
	"slices"
	"testing"
)

func TestGroupEntryChangesNoOtherAccess(t *testing.T) {
	const gid = 9
	owner, other, added := aclEntry{aclUserObj, 7, aclNoID}, aclEntry{aclOther, 0, aclNoID}, aclEntry{aclGroup, 5, gid}
	group := func(perm uint16) aclEntry { return aclEntry{aclGroupObj, perm, aclNoID} }
	mask := func(perm uint16) aclEntry { return aclEntry{aclMask, perm, aclNoID} }
	for name, c := range map[string]struct{ before, with, without ACL }{
		"closed": {ModeACL(0o700), ACL{owner, group(0), added, mask(5), other}, ModeACL(0o700)},
		"team":   {ModeACL(0o770), ACL{owner, group(7), added, mask(7), other}, ModeACL(0o770)},
		"masked": {
			ACL{owner, {aclUser, 7, gid}, group(5), {aclGroup, 6, 10}, mask(2), other},
			ACL{owner, {aclUser, 2, gid}, group(0), added, {aclGroup, 2, 10}, mask(7), other},
			ACL{owner, {aclUser, 2, gid}, group(0), {aclGroup, 2, 10}, mask(7), other},
		},
	} {
		with := c.before.WithGroup(gid, Read|Exec)
		if !slices.Equal(with, c.with) || !with.valid() || !with.HasGroup(gid) || c.before.HasGroup(gid) {
			t.Errorf("%s: with the group: got %v, want %v", name, with, c.with)
		}
		if without := with.WithoutGroup(gid); !slices.Equal(without, c.without) {
			t.Errorf("%s: without the group: got %v, want %v", name, without, c.without)
		}
	}
	if got := (ACL{owner, group(7), added, mask(0), other}).WithoutGroup(gid); got.Mode() != 0o700 {
		t.Errorf("a masked group gains permissions: mode %o", got.Mode())
	}
}
