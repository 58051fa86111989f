package client_test

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
)

// listedDir returns a directory of files that another client has created, and that c has listed.
func (cl *cluster) listedDir(t *testing.T, c *client.Client, files int) cfs.Ino {
	t.Helper()
	other := cl.mount(t, exclusiveLeases)
	d, err := other.Create(t.Context(), me, cfs.RootIno, fmt.Sprint("found ", cl.requests.Load()), cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	for k := range files {
		untar(t, other, d.Ino, fmt.Sprint(k), []byte("content"))
	}
	unmount(t, other)
	if n := len(names(t, c, d.Ino)); n != files {
		t.Fatalf("%d names", n)
	}
	return d.Ino
}

// A client that has listed another client's directory can lease it and queue changes.
func TestWriteBehindAcquiresExistingDirectory(t *testing.T) {
	inBubble(t, testWriteBehindAcquiresExistingDirectory)
}

func testWriteBehindAcquiresExistingDirectory(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, top := cl.mountWriteBehind(t)
	ctx := t.Context()
	const files = 100
	ops, commands := cl.countCommands()
	runStep(t, "removal", func(t *testing.T) {
		dir := cl.listedDir(t, c, files)
		before := commands()
		for k := range files {
			must(t, c.Unlink(ctx, me, dir, fmt.Sprint(k)))
		}
		if n := len(names(t, c, dir)); n != 0 {
			t.Errorf("%d names are left", n)
		}
		must(t, c.SyncDir(ctx, dir))
		if n := commands() - before; n > files/5 || ops(cfs.OpUnlink) != files {
			t.Errorf("%d commands, %d unlinks", n, ops(cfs.OpUnlink))
		}
		if a := cl.attr(dir); a.Owner != c.Session() {
			t.Errorf("the lease holder is %d", a.Owner)
		}
	})
	runStep(t, "creation", func(t *testing.T) {
		dir := cl.listedDir(t, c, files)
		before := commands()
		for k := range files {
			a, err := mkfile(unclaimed(t), c, dir, fmt.Sprint("new ", k))
			must(t, err)
			f := c.OpenNew(a, unix.O_WRONLY)
			write(t, f, []byte("content"), 0)
			must(t, f.Close(ctx))
		}
		must(t, c.SyncDir(ctx, dir))
		if n := commands() - before; n > files/5 {
			t.Errorf("%d commands", n)
		}
		other := cl.mount(t, exclusiveLeases)
		if n := len(names(t, other, dir)); n != 2*files {
			t.Errorf("another client sees %d names", n)
		}
	})
	// The second change lists the directory.
	runStep(t, "names that are not known", func(t *testing.T) {
		dir := cl.listedDir(t, c, files)
		client.EvictListing(c, dir)
		testkit.Eventually(t, "an exclusive lease", func() bool {
			_, err := c.Create(ctx, me, dir, fmt.Sprint("new ", commands()), cfs.ModeRegular|0o600, 0, "", true)
			must(t, err)
			return client.HoldsExclusive(c, dir)
		})
	})
	runStep(t, "a tree", func(t *testing.T) {
		before := commands()
		for k := range 20 {
			d, err := c.Create(ctx, me, top, fmt.Sprint(k), cfs.ModeDir|0o755, 0, "", true)
			must(t, err)
			_, err = c.Create(ctx, me, d.Ino, "f", cfs.ModeRegular|0o600, 0, "", true)
			must(t, err)
			wantKind(t, c.Rmdir(ctx, me, top, fmt.Sprint(k)), cfs.NotEmpty)
			must(t, c.Unlink(ctx, me, d.Ino, "f"))
			must(t, c.Rmdir(ctx, me, top, fmt.Sprint(k)))
			_, err = c.Lookup(ctx, top, fmt.Sprint(k))
			wantKind(t, err, cfs.NotFound)
			_, err = c.Create(ctx, me, d.Ino, "g", cfs.ModeRegular|0o600, 0, "", true)
			if err == nil {
				t.Error("a create succeeded in a removed directory")
			}
		}
		must(t, c.SyncDir(ctx, top))
		if a, err := c.GetAttr(ctx, top); err != nil || a.Nlink != 2 || a != cl.attr(top) {
			t.Errorf("%+v %v, cluster %+v", a, err, cl.attr(top))
		}
		t.Log(commands()-before, "commands")
	})
}

// Two clients that alternate in one directory do not recall its lease for every change.
func TestContendedDirectoryIsNotReacquired(t *testing.T) {
	inBubble(t, testContendedDirectoryIsNotReacquired)
}

func testContendedDirectoryIsNotReacquired(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, _ := cl.mountWriteBehind(t)
	e, _ := cl.mountWriteBehind(t)
	ctx := t.Context()
	dir := cl.listedDir(t, c, 10)
	for k := range 50 {
		for who, x := range []*client.Client{c, e} {
			if n := len(names(t, x, dir)); n != 10+2*k+who {
				t.Fatalf("%d names after %d, client %d", n, k, who)
			}
			_, err := x.Create(ctx, me, dir, fmt.Sprint(who, " ", k), cfs.ModeRegular|0o600, 0, "", true)
			must(t, err)
			a, err := x.GetAttr(ctx, dir)
			must(t, err)
			if is := cl.attr(dir); !client.HoldsExclusive(x, dir) && a != is {
				t.Fatalf("client %+v, cluster %+v", a, is)
			}
		}
	}
	if n := cl.recalls.count(wire.RecallExclusive); n > 20 {
		t.Errorf("%d lease returns", n)
	}
}

func TestLargeDirectoryIsAcquired(t *testing.T) {
	testkit.Bulk(t)
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		first, dir := cl.mountWriteBehind(t)
		link := func(c *client.Client, i int) error {
			_, err := c.Create(unclaimed(t), me, dir, fmt.Sprint(i), cfs.ModeSymlink|0o777, 0, "target", true)
			return err
		}
		for i := range 7000 {
			must(t, link(first, i))
		}
		unmount(t, first)
		c := cl.mount(t, writeBehind)
		_, commands := cl.countCommands()
		for i := range 500 {
			must(t, link(c, 7000+i))
		}
		if wantKind(t, link(c, 6999), cfs.Exists); commands() > 25 {
			t.Errorf("%d commands for 500 creates", commands())
		}
	})
}

// In a directory that two clients change, a file takes one command for its name, which waits for
// the data of the one before, and one for both its data and its lease.
func TestSharedDirectoryCosts(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const files = 200
		cl := newCluster(t, oneDevice)
		dir := cl.existing(t, "shared", cfs.ModeDir|0o777)
		clients := []*client.Client{cl.mount(t, writeBehind), cl.mount(t, writeBehind)}
		_, commands := cl.countCommands()
		queries := cl.countQueries()
		for i := range files {
			untar(t, clients[i%2], dir, fmt.Sprint(i), []byte("content"))
			time.Sleep(time.Millisecond)
		}
		time.Sleep(200 * time.Millisecond)
		leases := client.ExclusiveLeases(clients[0]) + client.ExclusiveLeases(clients[1])
		if commands() > 2*files+2 || queries(cfs.QueryReadDir) > 0 || leases > 2 {
			t.Errorf("%d commands and %d listings for %d files; %d leases are held", commands(), queries(cfs.QueryReadDir), files, leases)
		}
	})
}

// Ranks that change one directory must not each list the files of all.
func TestRanksDoNotListTheirDirectory(t *testing.T) {
	for _, pause := range []time.Duration{0, 1500 * time.Millisecond} {
		inBubble(t, func(t *testing.T) {
			cl := newCluster(t, oneDevice)
			dir := cl.existing(t, "shared", cfs.ModeDir|0o777)
			clients := []*client.Client{cl.mount(t, writeBehind), cl.mount(t, writeBehind), cl.mount(t, writeBehind)}
			queries := cl.countQueries()
			for i := range 12 {
				_, err := clients[i%3].Create(t.Context(), cfs.Cred{}, dir, fmt.Sprint(i), cfs.ModeRegular|0o644, 0, "", true)
				must(t, err)
				time.Sleep(pause)
			}
			if n := queries(cfs.QueryReadDir); n > 0 {
				t.Errorf("%d listings with pauses of %v", n, pause)
			}
		})
	}
}

func TestBusyClientsBatchChangesInOneDirectory(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const files = 400
		cl, ctx := newCluster(t, oneDevice), t.Context()
		dir := cl.existing(t, "shared", cfs.ModeDir|0o777)
		clients := []*client.Client{cl.mount(t, writeBehind), cl.mount(t, writeBehind)}
		_, commands := cl.countCommands()
		cl.afterCommand.set(func(*cfs.Command) bool { // Commits take time.
			time.Sleep(5 * time.Millisecond)
			return false
		})
		var wg sync.WaitGroup
		for rank, c := range clients {
			wg.Go(func() {
				for i := range files {
					name := fmt.Sprint(rank, "-", i)
					_, errDir := c.GetAttr(ctx, dir)
					_, errLookup := c.Lookup(ctx, dir, name)
					_, err := c.Create(unclaimed(t), cfs.Cred{}, dir, name, cfs.ModeRegular|0o644, 0, "", true)
					if errDir != nil || !errors.Is(errLookup, cfs.NotFound) || err != nil {
						t.Errorf("%s: %v, %v, %v", name, errDir, errLookup, err)
					}
					time.Sleep(500 * time.Microsecond)
				}
			})
		}
		if wg.Wait(); commands() > 2*files/3 {
			t.Errorf("%d commands for %d files", commands(), 2*files)
		}
	})
}

func TestLazyDirTimes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		dir := cl.existing(t, "shared", cfs.ModeDir|0o777)
		lazy := func(cfg *client.Config) { cfg.LazyDirTimes = true }
		clients := []*client.Client{cl.mount(t, writeBehind, lazy), cl.mount(t, writeBehind, lazy)}
		exact, made := cl.mount(t), 0
		createOnBoth := func() {
			for _, c := range clients {
				made++
				_, err := c.GetAttr(ctx, dir) // as the kernel does
				must(t, err)
				untar(t, c, dir, fmt.Sprint(made), nil)
			}
		}
		wantCurrent := func(c *client.Client, when string) {
			t.Helper()
			if a, err := c.GetAttr(ctx, dir); err != nil || a != cl.attr(dir) {
				t.Errorf("%s: %+v, %v; want %+v", when, a, err, cl.attr(dir))
			}
		}
		queries := cl.countQueries()
		for range 100 {
			createOnBoth()
		}
		if n := queries(cfs.QueryGetAttr) + queries(cfs.QueryReadDir) + cl.recalls.count(wire.RecallAttr); n > 12 {
			t.Errorf("%d queries and recalls for %d creates", n, made)
		}
		wantCurrent(exact, "without the option")
		createOnBoth()
		wantCurrent(exact, "without the option, from its cache")
		time.Sleep(600 * time.Millisecond)
		wantCurrent(clients[0], "later")

		createOnBoth()
		start := time.Now()
		_, err := clients[1].SetAttr(ctx, me, dir, cfs.SetMode, cfs.Attr{Mode: 0o775})
		if must(t, err); time.Since(start) > 100*time.Millisecond {
			t.Error("chmod has waited for the lazy recall")
		}
		wantCurrent(clients[0], "after chmod")
		createOnBoth()
		if n := len(names(t, clients[0], dir)); n != made {
			t.Errorf("%d of %d names", n, made)
		}
	})
}

func TestExclusiveCreateHasOneWinner(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const files = 20
		cl := newCluster(t, oneDevice)
		dir := cl.existing(t, "shared", cfs.ModeDir|0o777)
		var clients []*client.Client
		for i := range 8 {
			clients = append(clients, cl.mount(t, writeBehind, func(cfg *client.Config) { cfg.LazyDirTimes = i%2 == 0 }))
		}
		var wins atomic.Int32
		var wg sync.WaitGroup
		for _, c := range clients {
			wg.Go(func() {
				for i := range files {
					if _, err := c.Create(t.Context(), me, dir, fmt.Sprint(i), cfs.ModeRegular|0o644, 0, "", true); err == nil {
						wins.Add(1)
					}
				}
			})
		}
		if wg.Wait(); wins.Load() != files || len(names(t, clients[0], dir)) != files {
			t.Errorf("%d winners for %d names", wins.Load(), files)
		}
	})
}
