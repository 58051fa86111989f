package vfs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/perm"
)

func TestPathsStayInsideTheExport(t *testing.T) { inBubble(t, testPathsStayInsideTheExport) }

func testPathsStayInsideTheExport(t *testing.T) {
	ctx, outer := t.Context(), newFS(t)
	mkfile(t, outer, root, "secret", 0o644)
	top := value(outer.Mkdir(ctx, root, outer.Root(), "top", 0o755)).Attr.Ino
	sub := value(outer.Mkdir(ctx, root, top, "sub", 0o755)).Attr.Ino
	private := value(outer.Mkdir(ctx, root, top, "private", 0o700)).Attr.Ino
	file := value(outer.Mknod(ctx, root, sub, "file", cfs.ModeRegular|0o644, 0)).Attr.Ino
	links := map[string]cfs.Ino{}
	for name, target := range map[string]string{"abs": "/sub/file", "up": "../../secret", "loop": "loop", "dir": "../sub/"} {
		links[name] = value(outer.Symlink(ctx, root, sub, name, target)).Attr.Ino
	}
	fs := export(t, outer.c, Export{Path: outer.export.Path + "/top"})
	for _, test := range []struct {
		path  string
		flags ResolveFlags
		want  cfs.Ino
		kind  cfs.Kind
	}{
		{path: "/", want: top},
		{path: "../../..", want: top},
		{path: "//sub/./../sub//file", want: file},
		{path: "sub/abs", want: file},
		{path: "sub/abs", flags: NoFollow, want: links["abs"]},
		{path: "sub/dir/", flags: NoFollow, want: sub},
		{path: "sub/dir/dir/..", want: top},
		{path: "private/", want: private},
		{path: "sub/dir/file", flags: NoSymlinks, kind: cfs.Loop},
		{path: "../secret", kind: cfs.NotFound},
		{path: "sub/up", kind: cfs.NotFound},
		{path: "sub/loop", kind: cfs.Loop},
		{path: "sub/file/", kind: cfs.NotDir},
		{path: "sub/file/..", kind: cfs.NotDir},
		{path: "private/..", kind: cfs.Access},
		{path: "", kind: cfs.NotFound},
		{path: strings.Repeat("/", MaxPath+1), kind: cfs.NameTooLong},
	} {
		if a, err := fs.Resolve(ctx, alice, test.path, test.flags); a.Ino != test.want || cfs.KindOf(err) != test.kind {
			t.Errorf("Resolve(%.40q) = inode %d, %v; want %d, %v", test.path, a.Ino, err, test.want, test.kind)
		}
	}
	for _, dir := range []cfs.Ino{top, sub} {
		if a, err := fs.Lookup(ctx, alice, dir, ".."); a.Ino != top {
			t.Errorf(`Lookup(%d, "..") = inode %d, %v; want the export's root`, dir, a.Ino, err)
		}
	}
	value(outer.Rename(ctx, root, top, "sub", outer.Root(), "moved", RenameOptions{}))
	wantKind(t, errOf(fs.Lookup(ctx, alice, sub, "..")), cfs.Stale)

	value(outer.Rmdir(ctx, root, top, "private"))
	if _, err := fs.Lookup(ctx, alice, private, "x"); cfs.KindOf(err) != cfs.NotFound || !errors.Is(err, cfs.Stale) {
		t.Errorf("Lookup in a deleted directory = %v, want NotFound caused by Stale", err)
	}
}

func TestCredentialMapping(t *testing.T) {
	shifted := IDMap{{Caller: 0, Stored: 100_000, Count: 2000}, {Caller: 5000, Stored: 0, Count: 1}}
	for _, test := range []struct {
		export   Export
		in, want cfs.Cred
	}{
		{Export{}, cfs.Cred{Groups: []uint32{0, 5}}, cfs.Cred{UID: Nobody, GID: Nobody, Groups: []uint32{5}}},
		{Export{}, cfs.Cred{UID: 7, Enforce: true}, cfs.Cred{UID: 7, GID: Nobody}},
		{Export{Squash: SquashNone}, cfs.Cred{Groups: []uint32{0}}, cfs.Cred{Groups: []uint32{0}}},
		{Export{Squash: SquashAll, AnonUID: 8, AnonGID: 9}, cfs.Cred{UID: 1, GID: 1, Groups: []uint32{1}}, cfs.Cred{UID: 8, GID: 9}},
		{Export{Squash: SquashNone, UIDs: shifted, GIDs: shifted}, cfs.Cred{GID: 2000, Groups: []uint32{1, 2000}}, cfs.Cred{UID: 100_000, GID: Nobody, Groups: []uint32{100_001}}},
		{Export{UIDs: shifted}, cfs.Cred{UID: 5000, GID: 1}, cfs.Cred{UID: Nobody, GID: 1}},
	} {
		if got := test.export.storedCred(test.in); fmt.Sprint(got) != fmt.Sprint(test.want) {
			t.Errorf("export %+v maps %+v to %+v, want %+v", test.export, test.in, got, test.want)
		}
	}
}

func TestInvalidExports(t *testing.T) { inBubble(t, testInvalidExports) }

func testInvalidExports(t *testing.T) {
	fs := newFS(t)
	for _, e := range []Export{
		{Squash: 9}, {MaxOpenFiles: -1},
		{UIDs: IDMap{{0, 0, 0}}}, {UIDs: IDMap{{1 << 31, 0, 1 << 31}}},
		{GIDs: IDMap{{0, 100, 10}, {9, 200, 1}}}, {GIDs: IDMap{{0, 100, 10}, {50, 109, 1}}},
	} {
		wantKind(t, errOf(New(t.Context(), fs.c, e)), cfs.Usage)
	}
	mkfile(t, fs, root, "f", 0o644)
	wantKind(t, errOf(New(t.Context(), fs.c, Export{Path: fs.export.Path + "/f"})), cfs.NotDir)
}

// aclFor returns an ACL that lets only the owner and one user read.
func aclFor(uid uint32) []byte {
	b := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][2]uint32{{6<<16 | 0x01, 1<<32 - 1}, {4<<16 | 0x02, uid}, {0x04, 1<<32 - 1}, {4<<16 | 0x10, 1<<32 - 1}, {0x20, 1<<32 - 1}} {
		b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, e[0]), e[1])
	}
	return b
}

func TestMappedExport(t *testing.T) { inBubble(t, testMappedExport) }

func testMappedExport(t *testing.T) {
	ctx, plain := t.Context(), newFS(t)
	ids := IDMap{{Caller: 1000, Stored: 51000, Count: 2}}
	fs := export(t, plain.c, Export{Path: plain.export.Path, UIDs: ids, GIDs: ids})
	r := value(fs.Mknod(ctx, alice, fs.Root(), "f", cfs.ModeRegular|0o600, 0))
	ino := r.Attr.Ino
	if stored := value(plain.GetAttr(ctx, ino)); r.Attr.UID != 1000 || r.Dir.UID != Nobody || stored.UID != 51000 || stored.GID != 51000 {
		t.Errorf("result %+v, stored %+v", r, stored)
	}
	for e, err := range fs.ReadDirByCookie(ctx, alice, fs.Root(), 0, true) {
		if err != nil || e.Attr != nil && e.Attr.UID != 1000 {
			t.Errorf("listed %+v, %v", e.Attr, err)
		}
	}
	wantKind(t, errOf(fs.SetAttr(ctx, alice, ino, cfs.SetGID, cfs.Attr{GID: 7})), cfs.Invalid)
	wantKind(t, fs.SetXattr(ctx, alice, ino, cfs.XattrACLAccess, aclFor(7), 0), cfs.Invalid)
	wantKind(t, fs.Access(ctx, root, ino, perm.Read), cfs.Access)
	wantKind(t, fs.Access(ctx, bob, ino, perm.Read), cfs.Access)
	must(t, fs.SetXattr(ctx, alice, ino, cfs.XattrACLAccess, aclFor(bob.UID), 0))
	must(t, fs.Access(ctx, bob, ino, perm.Read))
	seen, stored := value(fs.GetXattr(ctx, bob, ino, cfs.XattrACLAccess)), value(plain.GetXattr(ctx, root, ino, cfs.XattrACLAccess))
	if !slices.Equal(seen, aclFor(bob.UID)) || !slices.Equal(stored, aclFor(51001)) {
		t.Errorf("the ACL is shown as %x and stored as %x", seen, stored)
	}
}

func TestReadOnlyExport(t *testing.T) { inBubble(t, testReadOnlyExport) }

func testReadOnlyExport(t *testing.T) {
	ctx, rw := t.Context(), newFS(t)
	ino := mkfile(t, rw, root, "f", 0o666)
	writeAt(t, rw, root, ino, "data", 0)
	fs := export(t, rw.c, Export{Path: rw.export.Path, ReadOnly: true, Squash: SquashNone})
	dir := fs.Root()
	_, _, writeErr := fs.WriteAt(ctx, root, ino, []byte("x"), 0)
	_, _, createErr := fs.Create(ctx, root, dir, "g", 0o644, os.O_RDONLY)
	for i, err := range []error{
		writeErr, createErr,
		errOf(fs.Mkdir(ctx, root, dir, "g", 0o755)), errOf(fs.Symlink(ctx, root, dir, "g", "f")), errOf(fs.Link(ctx, root, ino, dir, "g")),
		errOf(fs.Unlink(ctx, root, dir, "f")), errOf(fs.Rmdir(ctx, root, dir, "f")), errOf(fs.Rename(ctx, root, dir, "f", dir, "g", RenameOptions{})),
		errOf(fs.SetAttr(ctx, root, ino, cfs.SetSize, cfs.Attr{})), fs.SetXattr(ctx, root, ino, "user.a", nil, 0), fs.RemoveXattr(ctx, root, ino, "user.a"),
		errOf(fs.Open(ctx, root, ino, os.O_WRONLY)), errOf(fs.Open(ctx, root, ino, os.O_RDONLY|os.O_TRUNC)), fs.Access(ctx, root, ino, perm.Write),
	} {
		if cfs.KindOf(err) != cfs.ReadOnly {
			t.Errorf("call %d = %v, want ReadOnly", i, err)
		}
	}
	wantKind(t, errOf(fs.Mkdir(ctx, root, dir, "f", 0o755)), cfs.Exists)
	wantContent(t, fs, ino, "data")
}

func TestOpenModes(t *testing.T) { inBubble(t, testOpenModes) }

func testOpenModes(t *testing.T) {
	for _, sync := range []bool{false, true} {
		ctx, c := t.Context(), connect(t, client.Config{})
		fs := export(t, c, Export{Path: newDir(t, c), Squash: SquashNone, Sync: sync})
		w, r, err := fs.Create(ctx, alice, fs.Root(), "f", 0o444, os.O_WRONLY)
		must(t, err)
		ino, p := r.Attr.Ino, make([]byte, 4)
		value(w.WriteAt(ctx, []byte("data!"), 0)) // The creator may write whatever the mode is.
		must(t, w.Truncate(ctx, 4))
		wantKind(t, errOf(w.ReadAt(ctx, p, 0)), cfs.Closed)
		must(t, w.Close(ctx))
		wantKind(t, errOf(w.WriteAt(ctx, p, 0)), cfs.Closed)

		_, _, err = fs.Create(ctx, alice, fs.Root(), "f", 0o644, os.O_WRONLY)
		wantKind(t, err, cfs.Access)
		_, _, err = fs.Create(ctx, alice, fs.Root(), "f", 0o644, os.O_RDONLY|os.O_EXCL)
		wantKind(t, err, cfs.Exists)
		wantKind(t, errOf(fs.Open(ctx, bob, ino, os.O_RDONLY|os.O_TRUNC)), cfs.Access)
		wantKind(t, errOf(fs.Open(ctx, bob, fs.Root(), os.O_RDONLY)), cfs.IsDir)

		f := value(fs.Open(ctx, bob, ino, os.O_RDONLY))
		wantKind(t, errOf(f.WriteAt(ctx, p, 0)), cfs.Closed)
		wantKind(t, f.Truncate(ctx, 0), cfs.Closed)
		value(fs.SetAttr(ctx, alice, ino, cfs.SetMode, cfs.Attr{}))
		value(fs.Unlink(ctx, alice, fs.Root(), "f"))
		if n, err := f.ReadAt(ctx, p, 0); string(p[:n]) != "data" || value(f.Attr(ctx)).Nlink != 0 {
			t.Errorf("ReadAt after chmod and unlink = %q, %v", p[:n], err)
		}
		wantKind(t, errOf(fs.GetAttr(ctx, ino)), cfs.Stale)
		must(t, f.Close(ctx))
	}
}

func TestChecksFollowOtherClients(t *testing.T) { inBubble(t, testChecksFollowOtherClients) }

func testChecksFollowOtherClients(t *testing.T) {
	ctx, fs := t.Context(), newFS(t)
	other := export(t, connect(t, client.Config{}), fs.export)
	ino := mkfile(t, fs, alice, "f", 0o644)
	must(t, fs.c.SyncAll(ctx))
	must(t, fs.Access(ctx, bob, ino, perm.Read))
	value(other.SetAttr(ctx, alice, ino, cfs.SetMode, cfs.Attr{Mode: 0o640}))
	wantKind(t, fs.Access(ctx, bob, ino, perm.Read), cfs.Access)
	must(t, other.SetXattr(ctx, alice, ino, cfs.XattrACLAccess, aclFor(bob.UID), 0))
	must(t, fs.Access(ctx, bob, ino, perm.Read))
}

func TestConditionalRenameHasOneWinner(t *testing.T) { inBubble(t, testConditionalRenameHasOneWinner) }

func testConditionalRenameHasOneWinner(t *testing.T) {
	ctx, first := t.Context(), newFS(t)
	old := mkfile(t, first, root, "object", 0o644)
	must(t, first.c.SyncAll(ctx))
	const writers = 4
	results := make(chan error, writers)
	var renames []func()
	for i := range writers {
		fs, name := export(t, connect(t, client.Config{}), first.export), fmt.Sprint("upload-", i)
		mkfile(t, fs, root, name, 0o644)
		if i%2 == 0 { // An open target makes the client hold the replaced inode.
			wantContent(t, fs, old, "")
		}
		renames = append(renames, func() {
			results <- errOf(fs.Rename(ctx, root, fs.Root(), name, fs.Root(), "object", RenameOptions{IfTarget: old}))
		})
	}
	for _, rename := range renames {
		go rename()
	}
	counts := map[cfs.Kind]int{}
	for range writers {
		counts[cfs.KindOf(<-results)]++
	}
	if counts[cfs.KindOK] != 1 || counts[cfs.Conflict] != writers-1 {
		t.Errorf("results = %v, want one success and otherwise conflicts", counts)
	}
	// The cluster checks the condition too, not only the cache.
	mkfile(t, first, root, "late", 0o644)
	wantKind(t, first.c.RenameIf(ctx, root, first.Root(), "late", first.Root(), "object", old), cfs.Conflict)
}

// A write that saw the old mode must not bring it back.
func TestClearingSetGIDKeepsANewerMode(t *testing.T) { inBubble(t, testClearingSetGIDKeepsANewerMode) }

func testClearingSetGIDKeepsANewerMode(t *testing.T) {
	ctx, fs := t.Context(), newFS(t)
	for i, newMode := range []uint32{0o2606, 0o2600} { // bob may still write, or no longer
		ino := mkfile(t, fs, alice, fmt.Sprint(i), 0o2666)
		seen := value(fs.attr(ctx, ino))
		value(fs.SetAttr(ctx, alice, ino, cfs.SetMode, cfs.Attr{Mode: newMode}))
		must(t, fs.dropPrivileges(ctx, bob, &seen))
		if mode := value(fs.GetAttr(ctx, ino)).Mode; mode&0o777 != newMode&0o777 {
			t.Errorf("mode = %o after a chmod to %o", mode, newMode)
		}
	}
}

// Bob renames onto a name while alice creates it. Only one of them can succeed.
func TestStickyDirectoryRace(t *testing.T) { inBubble(t, testStickyDirectoryRace) }

func testStickyDirectoryRace(t *testing.T) {
	ctx, fs := t.Context(), newFS(t)
	dir := value(fs.Mkdir(ctx, root, fs.Root(), "tmp", cfs.ModeSticky|0o777)).Attr.Ino
	for i := range 300 {
		from, to := fmt.Sprint("from", i), fmt.Sprint("to", i)
		value(fs.Mknod(ctx, bob, dir, from, cfs.ModeRegular|0o644, 0))
		created := make(chan error)
		go func() { created <- errOf(fs.Mknod(ctx, alice, dir, to, cfs.ModeRegular|0o644, 0)) }()
		renameErr := errOf(fs.Rename(ctx, bob, dir, from, dir, to, RenameOptions{}))
		if createErr := <-created; (createErr == nil) == (renameErr == nil) {
			t.Fatalf("create = %v, rename = %v", createErr, renameErr)
		}
	}
}

func TestResultsHaveParentAttributes(t *testing.T) { inBubble(t, testResultsHaveParentAttributes) }

func testResultsHaveParentAttributes(t *testing.T) {
	ctx, fs := t.Context(), newFS(t)
	seen := map[uint64]bool{}
	check := func(got cfs.Attr, ino cfs.Ino, nlink uint32) {
		t.Helper()
		if now := value(fs.GetAttr(ctx, ino)); got.Ino != ino || got.Nlink != nlink || ChangeAttr(&got) != ChangeAttr(&now) || seen[ChangeAttr(&got)] {
			t.Errorf("result %+v, want new attributes of inode %d with %d links", got, ino, nlink)
		}
		seen[ChangeAttr(&got)] = true
	}
	r := value(fs.Mkdir(ctx, root, fs.Root(), "d", 0o755))
	d := r.Attr.Ino
	check(r.Dir, fs.Root(), 3)
	check(value(fs.Mkdir(ctx, root, d, "e", 0o755)).Dir, d, 3)
	r = value(fs.Symlink(ctx, root, d, "s", "e"))
	check(r.Dir, d, 3)
	check(value(fs.Link(ctx, root, r.Attr.Ino, d, "l")).Dir, d, 3)
	check(value(fs.Unlink(ctx, root, d, "l")).Dir, d, 3)
	r = value(fs.Rename(ctx, root, d, "e", fs.Root(), "e", RenameOptions{}))
	check(r.Dir, d, 2)
	check(r.NewDir, fs.Root(), 4)
	check(value(fs.Rmdir(ctx, root, fs.Root(), "e")).Dir, fs.Root(), 3)
}

func TestListingsResume(t *testing.T) { inBubble(t, testListingsResume) }

func testListingsResume(t *testing.T) {
	ctx, fs := t.Context(), newFS(t)
	var names []string
	for i := range 20 {
		names = append(names, fmt.Sprintf("%02d", i))
		mkfile(t, fs, root, names[i], 0o644)
	}
	other := export(t, connect(t, client.Config{}), fs.export)
	var byName, byCookie []string
	for after, cookie, i := "", uint64(0), 0; i <= len(names); i++ {
		at := []*FS{fs, other}[i%2] // Each step reads one entry, from alternating gateways.
		for e, err := range at.ReadDir(ctx, alice, at.Root(), after) {
			must(t, err)
			byName, after = append(byName, e.Name), e.Name
			break
		}
		for e, err := range at.ReadDirByCookie(ctx, alice, at.Root(), cookie, false) {
			must(t, err)
			byCookie, cookie = append(byCookie, e.Name), cfs.Cookie(e.Name)
			break
		}
	}
	if slices.Sort(byCookie); !slices.Equal(byName, names) || !slices.Equal(byCookie, names) {
		t.Errorf("listed %q by name and %q by cookie", byName, byCookie)
	}
	value(fs.SetAttr(ctx, root, fs.Root(), cfs.SetMode, cfs.Attr{Mode: 0o744}))
	for e, err := range fs.ReadDir(ctx, alice, fs.Root(), "") {
		if err != nil || e.Attr != nil {
			t.Fatalf("without search permission: %+v, %v; want no attributes", e, err)
		}
	}
}
