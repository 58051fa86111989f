package fsm

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// privilegesFixture has a trusted session, and one that a grant confines to dir.
type privilegesFixture struct {
	*harness
	trusted, confined cfs.SessionID
	dir               cfs.Ino
}

func newPrivilegesFixture(t *testing.T, unprivileged bool) *privilegesFixture {
	h, trusted, dirs, _ := newTenantsHarness(t)
	g := h.grantOf(dirs[0])
	if g.Unprivileged = unprivileged; unprivileged {
		h.wantKind(cfs.Invalid, 0, SetGrantOp(g)) // An older server could not decode it.
	}
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelDurability})
	h.do(0, SetGrantOp(g))
	confined := h.do(0, cfs.Op{Kind: cfs.OpOpenSession, Enrolled: cfs.Enrolled{Key: enrolled(1).Key, Grant: 1}}).Results[0].Session
	return &privilegesFixture{h, trusted, confined, dirs[0]}
}

func (f *privilegesFixture) createOp(name string, a cfs.Attr) cfs.Op {
	return cfs.Op{Kind: cfs.OpCreate, Dir: f.dir, Name: name, Attr: a}
}

// existing returns an inode that the trusted session has made.
func (f *privilegesFixture) existing(name string, a cfs.Attr) cfs.Ino {
	return f.do(f.trusted, f.createOp(name, a)).Results[0].Attr.Ino
}

func TestGrantDecidesOnPrivilegedFiles(t *testing.T) {
	const suid, sgid = cfs.ModeRegular | 0o4755, cfs.ModeRegular | 0o2755
	for _, unprivileged := range []bool{false, true} {
		f := newPrivilegesFixture(t, unprivileged)
		set := func(i cfs.Ino, mask cfs.SetMask, mode uint32) cfs.Op {
			return cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: mask, Attr: cfs.Attr{Mode: mode}}
		}
		device := f.existing("device", cfs.Attr{Mode: cfs.ModeBlock | 0o600, Rdev: 0x800})
		program := f.existing("program", cfs.Attr{Mode: suid})
		shared := f.existing("shared", cfs.Attr{Mode: cfs.ModeBlock | 0o600, Rdev: 0x801})
		f.do(f.trusted, cfs.Op{Kind: cfs.OpSetXattr, Ino: shared, Name: cfs.XattrACLAccess, Value: perm.UserACL(0o600, 7, perm.Read).Encode()})
		guarded := map[string]cfs.Op{
			"block device":   f.createOp("b", cfs.Attr{Mode: cfs.ModeBlock}),
			"char device":    f.createOp("c", cfs.Attr{Mode: cfs.ModeChar, Rdev: 0x101}),
			"set-user-ID":    f.createOp("u", cfs.Attr{Mode: suid, GID: 7}),
			"set-group-ID":   f.createOp("g", cfs.Attr{Mode: sgid, UID: 7}),
			"without a name": {Kind: cfs.OpCreate, Dir: f.dir, Hold: true, Attr: cfs.Attr{Mode: suid}},
			"chmod":          set(f.existing("plain", cfs.Attr{Mode: cfs.ModeRegular}), cfs.SetMode, 0o4755),
			"chown":          set(f.existing("users", cfs.Attr{Mode: suid, UID: 7}), cfs.SetUID, 0),
			"chgrp":          set(f.existing("groups", cfs.Attr{Mode: sgid, GID: 7}), cfs.SetGID, 0),
			"open a device":  set(device, cfs.SetMode, 0o666),
			"set its ACL":    {Kind: cfs.OpSetXattr, Ino: device, Name: cfs.XattrACLAccess, Value: perm.ACL(nil).Encode()},
			"remove its ACL": {Kind: cfs.OpRemoveXattr, Ino: shared, Name: cfs.XattrACLAccess},
			"capability":     {Kind: cfs.OpSetXattr, Ino: f.existing("capable", cfs.Attr{Mode: cfs.ModeRegular}), Name: perm.CapabilityXattr, Value: []byte{1}},
		}
		for name, op := range guarded {
			want := cfs.KindOK
			if unprivileged {
				want = cfs.Permission
			}
			t.Log(name)
			f.wantKind(want, f.confined, op)
		}
		for name, op := range map[string]cfs.Op{
			"whiteout":     f.createOp("w", cfs.Attr{Mode: cfs.ModeChar}),
			"directory":    f.createOp("d", cfs.Attr{Mode: cfs.ModeDir | 0o6775}),
			"another user": f.createOp("o", cfs.Attr{Mode: suid | sgid, UID: 7, GID: 7}),
			"times":        set(program, cfs.SetMtimeNow, 0),
			"same owner":   set(program, cfs.SetUID, 0),
			"drop the bit": set(f.existing("dropped", cfs.Attr{Mode: suid}), cfs.SetMode, 0o755),
		} {
			t.Log(name)
			f.wantKind(cfs.KindOK, f.confined, op)
		}
		f.wantSound()
	}
}

func TestUnprivilegedWriteRemovesPrivileges(t *testing.T) {
	f := newPrivilegesFixture(t, true)
	row := []cfs.Extent{{Kind: cfs.ExtentInline, Len: 1, Inline: []byte{1}}}
	program := f.existing("program", cfs.Attr{Mode: cfs.ModeRegular | 0o4755})
	capable := f.existing("capable", cfs.Attr{Mode: cfs.ModeRegular | 0o755})
	users := f.existing("users", cfs.Attr{Mode: cfs.ModeRegular | 0o4755, UID: 7})
	f.do(f.trusted, cfs.Op{Kind: cfs.OpSetXattr, Ino: capable, Name: perm.CapabilityXattr, Value: []byte{1}})
	for _, i := range []cfs.Ino{program, capable} {
		f.do(f.trusted, cfs.Op{Kind: cfs.OpWrite, Ino: i, Extents: row})
		f.wantKind(cfs.Conflict, f.confined, cfs.Op{Kind: cfs.OpSwap, Ino: i, Expect: row, Extents: row})
	}
	for _, i := range []cfs.Ino{program, capable, users} {
		f.do(f.confined, cfs.Op{Kind: cfs.OpWrite, Ino: i, Extents: row})
	}
	if got := f.attr(program).Mode; perm.HasSetID(got) {
		t.Errorf("root's program has mode %o after the write", got)
	}
	if got := f.attr(users).Mode; !perm.HasSetID(got) {
		t.Errorf("a user's program has mode %o after the write", got)
	}
	f.wantKind(cfs.NoAttr, f.trusted, cfs.Op{Kind: cfs.OpRemoveXattr, Ino: capable, Name: perm.CapabilityXattr})
}
