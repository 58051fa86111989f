package client_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

// populate creates a directory with files whose names are unrelated to their inode numbers.
func (cl *cluster) populate(t *testing.T, files int) (dir cfs.Ino, all []cfs.Dirent) {
	t.Helper()
	dir = cl.existing(t, "dir", cfs.ModeDir|0o755)
	for batch := range slices.Chunk(rand.New(rand.NewPCG(1, 2)).Perm(files), 200) {
		var ops []cfs.Op
		for _, n := range batch {
			ops = append(ops, cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: fmt.Sprintf("f%06d", n), Attr: cfs.Attr{Mode: cfs.ModeRegular}})
		}
		for i, r := range cl.apply(ops...).Results {
			all = append(all, cfs.Dirent{Name: ops[i].Name, Ino: r.Attr.Ino})
		}
	}
	return dir, all
}

func byName(x, y cfs.Dirent) int   { return cmp.Compare(x.Name, y.Name) }
func byInode(x, y cfs.Dirent) int  { return cmp.Compare(x.Ino, y.Ino) }
func byCookie(x, y cfs.Dirent) int { return cmp.Compare(cfs.Cookie(x.Name), cfs.Cookie(y.Name)) }

// readSome returns up to n names after a cookie, and the cookie of the last.
func readSome(t *testing.T, s *client.DirStream, after uint64, n int) (names []string, last uint64) {
	t.Helper()
	last = after
	must(t, s.Read(t.Context(), after, false, func(e cfs.Dirent, cookie uint64) bool {
		if cookie <= last {
			t.Fatalf("cookie %d follows %d", cookie, last)
		}
		names, last = append(names, e.Name), cookie
		return len(names) < n
	}))
	return names, last
}

// TestCookiesAreStable resumes a listing on two clients while a third changes the directory. The
// first pages come in name order, as from a leader that has not indexed the directory yet.
func TestCookiesAreStable(t *testing.T) { inBubble(t, testCookiesAreStable) }

func testCookiesAreStable(t *testing.T) {
	testkit.Bulk(t)
	cl := newCluster(t, oneDevice)
	dir, all := cl.populate(t, 3*client.DirPage)
	c1 := cl.mount(t, exclusiveLeases)
	c2 := cl.mount(t, exclusiveLeases)
	cl.beforeQuery.set(func(q *cfs.Query) *cfs.Answer {
		q.ByCookie = false
		return nil
	})
	same := c1.OpenDirStream(dir)
	seen, removed := map[string]int{}, map[string]bool{}
	var cookie uint64
	for step := 0; ; step++ {
		stream := []*client.DirStream{same, c1.OpenDirStream(dir), c2.OpenDirStream(dir)}[step%3]
		var names []string
		if names, cookie = readSome(t, stream, cookie, 200); len(names) == 0 {
			break
		}
		for _, name := range names {
			seen[name]++
		}
		// Remove the entry that the cookie belongs to, replace another and add a third.
		last, added := names[len(names)-1], fmt.Sprint("new", step)
		removed[last] = true
		cl.apply(cfs.Op{Kind: cfs.OpUnlink, Dir: dir, Name: last},
			cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: added, Attr: cfs.Attr{Mode: cfs.ModeRegular}},
			cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: "tmp", Attr: cfs.Attr{Mode: cfs.ModeRegular}})
		cl.apply(cfs.Op{Kind: cfs.OpRename, Dir: cfs.RootIno, Name: "tmp", NewDir: dir, NewName: all[step].Name})
		if step == 7 {
			cl.beforeQuery.set(nil)
		}
	}
	if a := cl.read(&cfs.Query{Kind: cfs.QueryReadDir, Dir: dir, ByCookie: true}); !a.ByCookie {
		t.Error("the directory was never indexed")
	}
	for _, e := range all {
		if seen[e.Name] != 1 {
			t.Fatalf("%s was listed %d times (removed: %v)", e.Name, seen[e.Name], removed[e.Name])
		}
	}
}

func TestReadDirAfter(t *testing.T) { inBubble(t, testReadDirAfter) }

func testReadDirAfter(t *testing.T) {
	cl := newCluster(t, oneDevice)
	dir, all := cl.populate(t, client.DirPage+100)
	c := cl.mount(t, exclusiveLeases)
	slices.SortFunc(all, byName)
	for _, pass := range []string{"from the leader", "from the cache"} {
		var got []cfs.Dirent
		for after := ""; ; after = got[len(got)-1].Name {
			page, err := c.ReadDirAfter(t.Context(), dir, after)
			must(t, err)
			if got = append(got, page...); len(page) == 0 {
				break
			}
		}
		if !slices.EqualFunc(got, all, func(x, y cfs.Dirent) bool { return x.Name == y.Name && x.Attr != nil && x.Attr.Ino == y.Ino }) {
			t.Errorf("%s: got %d entries, want %d in name order with attributes", pass, len(got), len(all))
		}
	}
}

// TestStatAhead counts the queries of a program that lists a directory and then examines its
// entries.
func TestStatAhead(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testStatAhead)
}

func testStatAhead(t *testing.T) {
	testkit.Bulk(t)
	const files = 6 * client.DirPage
	cl := newCluster(t, oneDevice)
	dir, all := cl.populate(t, files)
	for _, k := range []struct {
		name             string
		order            func(x, y cfs.Dirent) int
		step, jitter     int // a step of 0 is for random order
		queries, fetched int64
	}{
		{"in cookie order", byCookie, 1, 0, 50, files},
		{"in name order", byName, 1, 0, 50, files + client.DirPage},
		{"in inode order", byInode, 1, 0, 50, files + client.DirPage},
		{"every 50th number", byName, 50, 0, 20, files/50 + 512},
		{"about every 50th", byName, 50, 9, files/50 + 5, 5 * client.MinStatWindow},
		{"in random order", byName, 0, 0, files, 2 * client.MinStatWindow},
	} {
		runStep(t, k.name, func(t *testing.T) {
			c := cl.mount(t, exclusiveLeases)
			readSome(t, c.OpenDirStream(dir), 0, files+1)
			if slices.SortFunc(all, k.order); k.step == 0 {
				rand.New(rand.NewPCG(3, 4)).Shuffle(files, func(i, j int) { all[i], all[j] = all[j], all[i] })
			}
			var queries, fetched atomic.Int64
			cl.afterQuery.set(func(q *cfs.Query) {
				queries.Add(1)
				fetched.Add(int64(q.Limit))
			})
			rng := rand.New(rand.NewPCG(5, 6))
			for i := 0; i < files; i += max(k.step, 1) + rng.IntN(k.jitter+1) {
				a, err := c.Lookup(t.Context(), dir, all[i].Name)
				if err != nil || a.Ino != all[i].Ino {
					t.Fatalf("lookup of %s: inode %d, %v", all[i].Name, a.Ino, err)
				}
				if k.step != 1 {
					continue
				}
				if _, err := c.GetXattr(t.Context(), a.Ino, "security.selinux"); cfs.KindOf(err) != cfs.NoAttr {
					t.Fatalf("xattr of %s: %v", all[i].Name, err)
				}
			}
			if queries.Load() > k.queries || fetched.Load() > k.fetched {
				t.Errorf("%d queries for up to %d entries, want at most %d and %d", queries.Load(), fetched.Load(), k.queries, k.fetched)
			}
		})
	}
}

func TestListedXattrAbsenceIsRecalled(t *testing.T) { inBubble(t, testListedXattrAbsenceIsRecalled) }

func testListedXattrAbsenceIsRecalled(t *testing.T) {
	cl := newCluster(t, oneDevice)
	dir, all := cl.populate(t, 2)
	c := cl.mount(t, exclusiveLeases)
	entries(t, c, dir)
	cl.apply(cfs.Op{Kind: cfs.OpSetXattr, Ino: all[0].Ino, Name: "user.a", Value: []byte("other")})
	must(t, c.SetXattr(t.Context(), me, all[1].Ino, "user.a", []byte("own"), 0))
	for i, want := range []string{"other", "own"} {
		cacheAttr(t, c, all[i].Ino)
		if got, err := c.GetXattr(t.Context(), all[i].Ino, "user.a"); err != nil || string(got) != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}

// TestPartialListing removes entries in memory from a directory of which one page is cached. The
// other entries must not count as absent.
func TestPartialListing(t *testing.T) { inBubble(t, testPartialListing) }

func testPartialListing(t *testing.T) {
	cl := newCluster(t, oneDevice)
	dir, all := cl.populate(t, client.DirPage+2)
	slices.SortFunc(all, byCookie)
	c, _ := cl.mountWriteBehind(t)
	readSome(t, c.OpenDirStream(dir), 0, 1)
	before := counter(t, c, "name_operations_behind")
	for _, e := range all[:client.DirPage] {
		must(t, c.Unlink(t.Context(), me, dir, e.Name))
	}
	if n := counter(t, c, "name_operations_behind") - before; n < client.DirPage-10 {
		t.Errorf("%d of %d entries were removed in memory", n, client.DirPage)
	}
	if err := c.Rmdir(t.Context(), me, cfs.RootIno, "dir"); cfs.KindOf(err) != cfs.NotEmpty {
		t.Errorf("rmdir: %v", err)
	}
	if _, err := c.Create(t.Context(), me, dir, all[client.DirPage].Name, cfs.ModeRegular, 0, "", true); cfs.KindOf(err) != cfs.Exists {
		t.Errorf("create of a name that was not listed: %v", err)
	}
	if left := entries(t, c, dir); len(left) != 2 {
		t.Errorf("%d entries are left, want 2", len(left))
	}
}

// TestRemovalOfAChangingEntry replaces the target of each attempt to unlink, as a busy client does.
func TestRemovalOfAChangingEntry(t *testing.T) { inBubble(t, testRemovalOfAChangingEntry) }

func testRemovalOfAChangingEntry(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	cl.existing(t, "open", cfs.ModeRegular)
	cl.existing(t, "target", cfs.ModeRegular)
	f := open(t, c, "open", unix.O_RDONLY)
	arrived, release := cl.holdCommand(cfs.OpUnlink)
	done := make(chan error)
	go func() { done <- c.Unlink(t.Context(), me, cfs.RootIno, "target") }()
	<-arrived
	cl.apply(cfs.Op{Kind: cfs.OpRename, Dir: cfs.RootIno, Name: "open", NewDir: cfs.RootIno, NewName: "target"})
	release()
	must(t, <-done)
	if a := cl.attr(inoOf(f)); a.Ino == 0 || a.Nlink != 0 {
		t.Fatalf("the open file is %+v after the unlink", a)
	}
	must(t, f.Close(t.Context()))
	cl.awaitDeleted(inoOf(f))
}

// The moved directory is under an exclusive lease, and the client does not know which inode the old
// name resolves to.
func TestParentAfterRenameOfUncachedName(t *testing.T) {
	inBubble(t, testParentAfterRenameOfUncachedName)
}

func testParentAfterRenameOfUncachedName(t *testing.T) {
	ctx, c := t.Context(), newCluster(t, oneDevice).mount(t)
	mkdir := func(dir cfs.Ino, name string) cfs.Ino {
		a, err := c.Create(ctx, me, dir, name, cfs.ModeDir|0o755, 0, "", true)
		must(t, err)
		return a.Ino
	}
	from, to := mkdir(cfs.RootIno, "from"), mkdir(cfs.RootIno, "to")
	moved := mkdir(from, "moved")
	client.EvictListing(c, from)
	client.EvictName(c, from, "moved")
	must(t, c.Rename(ctx, me, from, "moved", to, "moved", 0))
	if parent, err := c.OpenDirStream(moved).Parent(ctx); parent != to {
		t.Errorf("Parent = %d, %v; want %d", parent, err, to)
	}
}
