package perm

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestClearSetID(t *testing.T) {
	for _, test := range []struct{ mode, member, other uint32 }{
		{0o0777, 0o0777, 0o0777},
		{0o1777, 0o1777, 0o1777},
		{0o4644, 0o0644, 0o0644},
		{0o2654, 0o0654, 0o0654},
		{0o2644, 0o2644, 0o0644},
		{0o6744, 0o2744, 0o0744},
	} {
		member, other := ClearSetID(test.mode, true), ClearSetID(test.mode, false)
		if member != test.member || other != test.other {
			t.Errorf("ClearSetID(%o) = %o for a member and %o for others, want %o and %o", test.mode, member, other, test.member, test.other)
		}
		if got, want := HasSetID(test.mode), test.other != test.mode; got != want {
			t.Errorf("HasSetID(%o) = %v", test.mode, got)
		}
	}
}

// Front ends rely on this to skip fetching the ACL.
func TestACLMattersOnlyIfNeeded(t *testing.T) {
	acl := ACL{{aclUserObj, 0, aclNoID}, {aclUser, 7, 1}, {aclUser, 7, 2}, {aclGroupObj, 0, aclNoID}, {aclMask, 0, aclNoID}, {aclOther, 0, aclNoID}}
	for mode := range uint32(0o1000) {
		acl.Chmod(mode)
		a := &cfs.Attr{Mode: mode, UID: 1, GID: 1}
		for uid := range uint32(4) {
			cred := cfs.Cred{UID: uid, GID: uid}
			for want := range uint32(8) {
				if !NeedsACL(cred, a) && Allowed(cred, a, acl, want) != Allowed(cred, a, nil, want) {
					t.Fatalf("mode %o, user %d, want %o: the ACL changes the result", mode, uid, want)
				}
			}
		}
	}
}

func TestMapIDs(t *testing.T) {
	build := func(user1, user2, group uint32) ACL {
		return ACL{{aclUserObj, 7, aclNoID}, {aclUser, 4, user1}, {aclUser, 4, user2}, {aclGroupObj, 5, aclNoID},
			{aclGroup, 2, group}, {aclMask, 7, aclNoID}, {aclOther, 0, aclNoID}}
	}
	reverse := func(id uint32) (uint32, bool) { return 10 - id, true }
	shift := func(id uint32) (uint32, bool) { return id + 100, id < 100 }
	acl := build(1, 2, 3)
	if !acl.MapIDs(reverse, shift) || !slices.Equal(acl, build(8, 9, 103)) {
		t.Errorf("MapIDs gave %v", acl)
	}
	if acl.MapIDs(reverse, shift) {
		t.Error("MapIDs succeeded with an unmapped group")
	}
}
