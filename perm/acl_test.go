package perm

import (
	"bytes"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// entriesOf encodes an ACL.
func entriesOf(entries ...aclEntry) []byte { return ACL(entries).Encode() }

func TestParseACL(t *testing.T) {
	u, g, o := aclEntry{aclUserObj, 7, aclNoID}, aclEntry{aclGroupObj, 5, aclNoID}, aclEntry{aclOther, 1, aclNoID}
	user, group, mask := aclEntry{aclUser, 6, 7}, aclEntry{aclGroup, 6, 8}, aclEntry{aclMask, 4, aclNoID}
	for _, c := range []struct {
		name string
		blob []byte
		want cfs.Kind
	}{
		{"of a mode", entriesOf(u, g, o), cfs.KindOK},
		{"with a mask", entriesOf(u, g, mask, o), cfs.KindOK},
		{"with all", entriesOf(u, user, user, g, group, group, mask, o), cfs.KindOK},
		{"without entries", entriesOf(), cfs.KindOK},
		{"empty", nil, cfs.Invalid},
		{"short", []byte{2, 0, 0}, cfs.Invalid},
		{"of another version", append([]byte{3, 0, 0, 0}, entriesOf(u, g, o)[4:]...), cfs.Unsupported},
		{"cut", entriesOf(u, g, o)[:27], cfs.Invalid},
		{"without an owner", entriesOf(g, o), cfs.Invalid},
		{"without a group", entriesOf(u, o), cfs.Invalid},
		{"without others", entriesOf(u, g), cfs.Invalid},
		{"two owners", entriesOf(u, u, g, o), cfs.Invalid},
		{"out of order", entriesOf(u, g, user, mask, o), cfs.Invalid},
		{"more after the others", entriesOf(u, g, o, o), cfs.Invalid},
		{"users without a mask", entriesOf(u, user, g, o), cfs.Invalid},
		{"groups without a mask", entriesOf(u, g, group, o), cfs.Invalid},
		{"two masks", entriesOf(u, g, mask, mask, o), cfs.Invalid},
		{"an unknown tag", entriesOf(u, g, aclEntry{0x40, 1, 1}, o), cfs.Invalid},
		{"a permission that is none", entriesOf(aclEntry{aclUserObj, 8, aclNoID}, g, o), cfs.Invalid},
		{"user -1", entriesOf(u, aclEntry{aclUser, 6, aclNoID}, g, mask, o), cfs.Invalid},
	} {
		if _, k := ParseACL(c.blob); k != c.want {
			t.Errorf("ACL %s: %v, want %v", c.name, k, c.want)
		}
	}
	if a, _ := ParseACL(entriesOf(aclEntry{aclUserObj, 7, 99}, g, o)); a[0].id != aclNoID {
		t.Errorf("the owner's entry keeps id %d", a[0].id)
	}
}

// FuzzACL checks that any input is rejected or survives a round trip.
func FuzzACL(f *testing.F) {
	f.Add([]byte{2, 0, 0, 0})
	owner, group, other := aclEntry{aclUserObj, 7, aclNoID}, aclEntry{aclGroupObj, 5, aclNoID}, aclEntry{aclOther, 1, aclNoID}
	f.Add(entriesOf(owner, group, other))
	f.Add(entriesOf(owner, aclEntry{aclUser, 6, 1}, group, aclEntry{aclGroup, 7, 3}, aclEntry{aclMask, 5, aclNoID}, other))
	f.Fuzz(func(t *testing.T, b []byte) {
		given := bytes.Clone(b)
		a, k := ParseACL(b)
		if !bytes.Equal(b, given) {
			t.Fatal("the parser wrote to its input")
		}
		if k != cfs.KindOK {
			if a != nil {
				t.Fatalf("refused with %v, and given as %v", k, a)
			}
			return
		}
		again, k := ParseACL(a.Encode())
		if k != cfs.KindOK || !bytes.Equal(again.Encode(), a.Encode()) || len(a.Encode()) != len(b) {
			t.Fatalf("%x came back as %v %v", b, again, k)
		}
		if a == nil {
			return
		}
		for want := range uint32(8) {
			a.allows(cfs.Cred{UID: 1, GID: 3}, 0, want)
		}
		if mode := a.Inherit(0o765); mode&^0o765 != 0 || a.Mode() != mode {
			t.Fatalf("inherited with mode %o, ACL %o", mode, a.Mode())
		}
	})
}

// The plain mode is the widest that admits no user whom the ACL refuses.
func TestPlainMode(t *testing.T) {
	const owner, named, group, namedGroup = 1, 2, 10, 11
	var users []cfs.Cred
	for _, uid := range []uint32{named, 3} {
		for _, groups := range [][]uint32{nil, {group}, {namedGroup}, {group, namedGroup}} {
			users = append(users, cfs.Cred{UID: uid, GID: 99, Groups: groups})
		}
	}
	for n := range uint16(1 << 15) {
		acl := ACL{
			{aclUserObj, 6, aclNoID}, {aclUser, n & 7, named}, {aclGroupObj, n >> 3 & 7, aclNoID},
			{aclGroup, n >> 6 & 7, namedGroup}, {aclMask, n >> 9 & 7, aclNoID}, {aclOther, n >> 12, aclNoID},
		}
		file := cfs.Attr{Mode: cfs.ModeRegular | acl.Mode(), UID: owner, GID: group}
		want := uint32(0o677)
		for _, user := range users {
			for _, bit := range []uint32{Read, Write, Exec} {
				switch {
				case Allowed(user, &file, acl, bit):
				case InGroup(user, group):
					want &^= bit << 3
				default:
					want &^= bit
				}
			}
		}
		if got := acl.PlainMode(); got != want {
			t.Fatalf("PlainMode of %v = %o, want %o", acl, got, want)
		}
	}
}
