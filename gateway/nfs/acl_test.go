package nfs

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	nc "github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/internal/xdr"
	"github.com/claudefs/claudefs/perm"
)

// The tags of ACL entries.
const tagOwner, tagUser, tagOwningGroup, tagGroup, tagMask, tagOther = 1, 2, 4, 8, 16, 32

// teamACL is an ACL of one of alice's files that admits bob's group.
func teamACL(group, mask, other uint32) [][3]uint32 {
	return [][3]uint32{{tagOwner, 6, alice.UID}, {tagOwningGroup, group, alice.GID}, {tagGroup, 6, bob.GID}, {tagMask, mask}, {tagOther, other}}
}

func (g *gateway) wantACLs(h nc.Handle, want nc.ACLs) {
	g.t.Helper()
	if got := value(g.GetACL(g.t.Context(), h)); !reflect.DeepEqual(got, want) {
		g.t.Errorf("ACLs = %v, want %v", got, want)
	}
}

func TestACLsAreSetAndRead(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	owner, other := g.As(alice), env.Connect(t, client.Config{})
	file := value(owner.Create(ctx, g.root, "f", nc.Mode(0o640), true))
	h, plain := file.Handle, nc.ACLs{Access: [][3]uint32{{tagOwner, 6, alice.UID}, {tagOwningGroup, 4, alice.GID}, {tagMask, 4}, {tagOther, 0}}}
	g.wantACLs(h, plain)

	shared, unsorted := nc.ACLs{Access: teamACL(4, 6, 0)}, teamACL(4, 6, 0)
	slices.Reverse(unsorted)
	for _, remove := range []nc.ACLs{plain, {}} {
		must(t, owner.SetACL(ctx, h, nc.ACLs{Access: unsorted}))
		g.wantACLs(h, shared)
		value(g.As(bob).Write(ctx, h, []byte("x"), 0, nc.FileSync))
		wantErr(t, g.As(bob).SetACL(ctx, h, shared), nc.ErrPerm)

		must(t, owner.SetACL(ctx, h, remove))
		g.wantACLs(h, plain)
		wantErr(t, errOf(g.As(bob).Write(ctx, h, []byte("x"), 0, nc.FileSync)), nc.ErrAcces)
		wantErr(t, errOf(other.GetXattr(ctx, cfs.Ino(file.Attr.FileID), cfs.XattrACLAccess)), cfs.NoAttr)
	}

	noMask := slices.Delete(teamACL(4, 6, 0), 3, 4)
	for _, invalid := range [][][3]uint32{noMask, teamACL(4, 1<<16|6, 0), append(teamACL(4, 6, 0), [3]uint32{1<<16 | tagOther})} {
		wantErr(t, owner.SetACL(ctx, h, nc.ACLs{Access: invalid}), nc.ErrInval)
	}
	wantErr(t, owner.SetACL(ctx, h, nc.ACLs{Access: shared.Access, Default: shared.Access}), nc.ErrAcces)
	wantErr(t, owner.SetACL(ctx, h, nc.ACLs{Access: make([][3]uint32, 1025)}), nc.GarbageArgs)
	g.wantACLs(h, plain)

	must(t, g.server.SetExports(ctx, []Export{{Path: g.path(), ReadOnly: true}}))
	wantErr(t, owner.SetACL(ctx, h, plain), nc.ErrROFS)
}

func TestInheritedACLIsNotStoredAgain(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	team := teamACL(4, 7, 0)
	team[0][1] = 7
	dir := value(g.Mkdir(ctx, g.root, "team", nc.SetAttr{UID: &alice.UID, GID: new(uint32(7))})).Handle
	value(g.SetAttr(ctx, dir, nc.Mode(0o2700)))
	must(t, g.SetACL(ctx, dir, nc.ACLs{Access: team, Default: team}))

	sub := value(g.As(alice).Mkdir(ctx, dir, "sub", nc.Mode(0o770)))
	must(t, g.As(alice).SetACL(ctx, sub.Handle, nc.ACLs{Access: team, Default: team}))
	if a := value(g.GetAttr(ctx, sub.Handle)); a.Mode != 0o2740 || !a.Ctime.Equal(sub.Attr.Ctime) {
		t.Errorf("the new directory changed from %+v to %+v", sub.Attr, a)
	}
	must(t, g.As(alice).SetACL(ctx, sub.Handle, nc.ACLs{Access: team}))
	if acls := value(g.GetACL(ctx, sub.Handle)); len(acls.Access) != len(team) || acls.Default != nil {
		t.Errorf("ACLs after the removal of the default one = %v", acls)
	}
}

func TestLargeACLs(t *testing.T) {
	const errNotSupported nc.Status = 10004
	g, ctx := start(t, Config{}), t.Context()
	dir, large := value(g.As(alice).Mkdir(ctx, g.root, "d", nc.Mode(0o700))), teamACL(4, 6, 0)
	for id := uint32(0); len(large) < 1024; id++ {
		large = slices.Insert(large, int(id)+1, [3]uint32{tagUser, 4, id})
	}
	must(t, g.SetACL(ctx, dir.Handle, nc.ACLs{Access: large, Default: large}))
	g.wantACLs(dir.Handle, nc.ACLs{Access: large, Default: large})

	other, ino := env.Connect(t, client.Config{}), cfs.Ino(dir.Attr.FileID)
	stored := value(other.GetXattr(ctx, ino, cfs.XattrACLDefault))
	stored = slices.Insert(stored, 12, perm.UserACL(0, 5000, 4).Encode()[12:20]...)
	must(t, other.SetXattr(ctx, cfs.Cred{}, ino, cfs.XattrACLDefault, stored, 0))
	wantErr(t, errOf(g.GetACL(ctx, dir.Handle)), errNotSupported)
}

func TestChmodOfFileWithACL(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	h := value(g.As(alice).Create(ctx, g.root, "f", nc.Mode(0o600), true)).Handle
	// The team may read and write, so the mask has more than the mode shows unless that is 0660.
	for _, c := range []struct {
		shown            uint32
		applied, refused []uint32
	}{
		{0o600, []uint32{0o600, 0o400, 0o500, 0o640, 0o711}, []uint32{0o700, 0o604, 0o4700}},
		{0o700, []uint32{0o700, 0o600}, []uint32{0o2700}},
		{0o640, []uint32{0o640, 0o440, 0o700, 0o604, 0o650}, []uint32{0o740, 0o644}},
		{0o660, []uint32{0o760, 0o664, 0o640}, nil},
	} {
		for _, asked := range slices.Concat(c.applied, c.refused) {
			acl := teamACL(c.shown>>3&7, 6, 0)
			acl[0][1] = c.shown >> 6
			must(t, g.SetACL(ctx, h, nc.ACLs{Access: acl}))
			before := value(g.GetAttr(ctx, h))
			if before.Mode != c.shown {
				t.Errorf("mode = %o, want %o", before.Mode, c.shown)
			}
			_, err := g.As(alice).SetAttr(ctx, h, nc.SetAttr{Mode: &asked, Size: new(before.Size + 1)})
			if slices.Contains(c.refused, asked) {
				if after := value(g.GetAttr(ctx, h)); !errors.Is(err, nc.ErrPerm) || after != before {
					t.Errorf("chmod %o of %+v: %v and %+v, want a refusal and no change", asked, before, err, after)
				}
			} else {
				must(t, err)
				acl[0][1], acl[3][1], acl[4][1] = asked>>6&7, asked>>3&7, asked&7
			}
			g.wantACLs(h, nc.ACLs{Access: acl})
		}
	}
}

func TestAmbiguousChmodOnReadOnlyExport(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	h := value(g.As(alice).Create(ctx, g.root, "f", nc.Mode(0o600), true)).Handle
	must(t, g.SetACL(ctx, h, nc.ACLs{Access: teamACL(0, 6, 0)}))
	must(t, g.server.SetExports(ctx, []Export{{Path: g.path(), ReadOnly: true}}))
	wantErr(t, errOf(g.As(alice).SetAttr(ctx, h, nc.Mode(0o700))), nc.ErrROFS)
}

func FuzzACLCall(f *testing.F) {
	g := start(f, Config{})
	h := g.file("f", "")
	var seed xdr.Writer
	for _, v := range []uint32{5, 4, 4, tagOwner, 0, 6, tagOwningGroup, 0, 4, tagMask, 0, 6, tagOther, 0, 0, 0, 0} {
		seed.Uint32(v)
	}
	for proc := range uint8(4) {
		f.Add(proc, seed.B)
	}
	f.Fuzz(func(t *testing.T, proc uint8, args []byte) {
		err := g.Call(t.Context(), nc.ACLProc(uint32(proc%4)), func(w *xdr.Writer) {
			w.Opaque(h)
			w.Fixed(args[:min(len(args), 1<<20)])
		}, nil)
		if err != nil && err != nc.GarbageArgs && err != nc.ProcUnavail {
			t.Error(err)
		}
		must(t, errOf(g.GetACL(t.Context(), h)))
	})
}
