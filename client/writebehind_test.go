package client_test

import (
	"bytes"
	"context"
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
)

// Many creates share few commands, and another client then sees the same attributes.
func TestWriteBehindBatchesCreates(t *testing.T) { inBubble(t, testWriteBehindBatchesCreates) }

func testWriteBehindBatchesCreates(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	ops, commands := cl.countCommands()
	before := commands()
	const files = 200
	want := map[cfs.Ino]cfs.Attr{}
	for k := range files {
		i := untar(t, c, dir, fmt.Sprint(k), []byte("content"))
		a, err := c.GetAttr(ctx, i)
		must(t, err)
		wantUntarred(t, "lease holder", a, 7)
		want[i] = a
	}
	here := names(t, c, dir)
	must(t, c.SyncDir(ctx, dir))
	if n := commands() - before; n > files/5 || ops(cfs.OpCreate) != files {
		t.Errorf("%d commands, %d creates", n, ops(cfs.OpCreate))
	}
	if len(here) != files {
		t.Errorf("%d names", len(here))
	}
	other := cl.mount(t, exclusiveLeases)
	if theirs := names(t, other, dir); fmt.Sprint(theirs) != fmt.Sprint(here) {
		t.Errorf("another client lists %v", theirs)
	}
	checkRemote := func(i cfs.Ino, a cfs.Attr) {
		got, err := other.GetAttr(ctx, i)
		must(t, err)
		wantUntarred(t, "other client", got, 7)
		if got.BtimeNS != a.BtimeNS || got.CtimeNS != a.CtimeNS {
			t.Errorf("another client sees %+v, want %+v", got, a)
		}
	}
	for i, a := range want {
		checkRemote(i, a)
	}
}

// The client computes the same attributes for a queued create as the leader does.
func TestWriteBehindPredictsAttributes(t *testing.T) { inBubble(t, testWriteBehindPredictsAttributes) }

func testWriteBehindPredictsAttributes(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	_, err := c.SetAttr(ctx, me, dir, cfs.SetMode|cfs.SetGID, cfs.Attr{Mode: 0o2777, GID: 42})
	must(t, err)
	setgid, err := c.Create(ctx, me, dir, "setgid", cfs.ModeDir|0o777, 0, "", true)
	must(t, err)
	plain, err := c.Create(ctx, me, cfs.RootIno, "plain", cfs.ModeDir|0o777, 0, "", true)
	must(t, err)
	count := counter(t, c, "name_operations_behind")
	for k, in := range []cfs.Ino{dir, setgid.Ino, plain.Ino} {
		for _, mode := range []uint32{cfs.ModeRegular | 0o7777, cfs.ModeRegular | 0o600, cfs.ModeDir | 0o1777, cfs.ModeDir | 0o2755, cfs.ModeSymlink | 0o777} {
			for _, umask := range []uint32{0, 0o022, 0o777} {
				target := ""
				if mode&cfs.ModeType == cfs.ModeSymlink {
					target = "target"
				}
				cred := cfs.Cred{UID: 7, GID: 8, Umask: umask}
				a, err := c.Create(ctx, cred, in, fmt.Sprintf("%d %o %o", k, mode, umask), mode, 0, target, true)
				must(t, err)
				parent, err := c.GetAttr(ctx, in)
				must(t, err)
				must(t, c.SyncDir(ctx, in))
				for _, x := range []cfs.Attr{a, parent} {
					is := cl.attr(x.Ino)
					if is.Gen == 0 {
						t.Errorf("%+v has no generation", is)
					}
					is.Gen, x.Gen = 0, 0
					if is != x {
						t.Errorf("mode %o umask %o: client %+v\ncluster %+v", mode, umask, x, is)
					}
				}
			}
		}
	}
	if n := counter(t, c, "name_operations_behind") - count; n != 3*5*3 {
		t.Errorf("%d creates were queued", n)
	}
}

// Attribute changes of a leased directory are queued in order with the changes of its entries.
func TestWriteBehindQueuesDirectorySetAttr(t *testing.T) {
	inBubble(t, testWriteBehindQueuesDirectorySetAttr)
}

func testWriteBehindQueuesDirectorySetAttr(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, top := cl.mountWriteBehind(t)
	ctx := t.Context()
	_, commands := cl.countCommands()
	before := commands()
	const dirs = 20
	here := map[cfs.Ino]cfs.Attr{}
	for k := range dirs {
		d, err := c.Create(ctx, me, top, fmt.Sprint(k), cfs.ModeDir|0o700, 0, "", true)
		must(t, err)
		for n, change := range []func() error{
			func() error {
				_, err := c.SetAttr(ctx, me, d.Ino, cfs.SetAtime|cfs.SetMtime, cfs.Attr{AtimeNS: 11, MtimeNS: 12})
				return err
			},
			func() error {
				_, err := c.Create(ctx, me, d.Ino, "in it", cfs.ModeDir|0o700, 0, "", true)
				return err
			},
			func() error {
				_, err := c.SetAttr(ctx, me, d.Ino, cfs.SetUID|cfs.SetGID, cfs.Attr{UID: 7, GID: 8})
				return err
			},
			func() error {
				_, err := c.SetAttr(ctx, me, d.Ino, cfs.SetMode, cfs.Attr{Mode: 0o3751})
				return err
			},
			func() error {
				_, err := c.SetAttr(ctx, me, d.Ino, cfs.SetAtimeNow|cfs.SetMtimeNow, cfs.Attr{})
				return err
			},
		} {
			if n <= k%5 { // Each change is the last one for some directories.
				must(t, change())
			}
		}
		here[d.Ino], err = c.GetAttr(ctx, d.Ino)
		must(t, err)
	}
	must(t, c.SyncAll(ctx))
	if n := commands() - before; n > dirs/2 {
		t.Errorf("%d commands", n)
	}
	for i, a := range here {
		if is := cl.attr(i); is.Mode != a.Mode || is.UID != a.UID || is.GID != a.GID || is.Nlink != a.Nlink ||
			is.AtimeNS != a.AtimeNS || is.MtimeNS != a.MtimeNS || is.CtimeNS != a.CtimeNS {
			t.Errorf("client %+v\ncluster %+v", a, is)
		}
	}
}

// A directory is committed before its entries, and all are usable before the commit.
func TestWriteBehindCommitsParentsFirst(t *testing.T) {
	inBubble(t, testWriteBehindCommitsParentsFirst)
}

func testWriteBehindCommitsParentsFirst(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	release := cl.stall(t, cfs.OpCreate)
	in := dir
	for k := range 200 {
		a, err := c.Create(ctx, me, in, fmt.Sprint(k), cfs.ModeDir|0o755, 0, "", true)
		must(t, err)
		in = a.Ino
	}
	i := untar(t, c, in, "f", []byte("deep"))
	if a, err := c.Lookup(ctx, in, "f"); err != nil || a.Ino != i {
		t.Errorf("%+v %v", a, err)
	}
	if cl.attr(i).Ino != 0 || cl.attr(in).Ino != 0 {
		t.Error("the creates were committed early")
	}
	f, err := c.Open(withTimeout(t, 5*time.Second), i, unix.O_RDONLY)
	must(t, err)
	if got := readAll(t, f, 10); string(got) != "deep" {
		t.Errorf("read %q", got)
	}
	must(t, f.Close(ctx))
	release()
	must(t, c.SyncDir(ctx, in))
	if cl.attr(i).Ino != i || cl.attr(in).Ino != in {
		t.Error("the creates were not committed")
	}
}

// Every command or query that names an uncommitted inode waits for its create.
func TestRequestsWaitForQueuedCreates(t *testing.T) { inBubble(t, testRequestsWaitForQueuedCreates) }

func testRequestsWaitForQueuedCreates(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, top := cl.mountWriteBehind(t)
	var dir cfs.Ino
	file := func(ctx context.Context, i cfs.Ino) (*client.File, error) {
		a, err := c.GetAttr(ctx, i)
		return c.OpenNew(a, unix.O_RDWR), err
	}
	for name, do := range map[string]func(ctx context.Context, i, sub cfs.Ino) error{
		"fsync": func(ctx context.Context, i, _ cfs.Ino) error {
			f, err := file(ctx, i)
			return errors.Join(err, f.Sync(ctx), f.Close(ctx))
		},
		"fsync of data": func(ctx context.Context, i, _ cfs.Ino) error {
			f, err := file(ctx, i)
			_, err2 := f.Write(ctx, []byte("data"), 0)
			return errors.Join(err, err2, f.Sync(ctx), f.Close(ctx))
		},
		"fsync of the directory": func(ctx context.Context, _, _ cfs.Ino) error { return c.SyncDir(ctx, dir) },
		"truncate": func(ctx context.Context, i, _ cfs.Ino) error {
			f, err := file(ctx, i)
			_, err2 := f.Write(ctx, []byte("data"), 0)
			_, err3 := c.SetAttr(ctx, me, i, cfs.SetSize, cfs.Attr{Size: 2})
			return errors.Join(err, err2, err3, f.Close(ctx))
		},
		"setxattr": func(ctx context.Context, i, _ cfs.Ino) error {
			return c.SetXattr(ctx, me, i, "user.x", []byte("v"), 0)
		},
		"getxattr": func(ctx context.Context, i, _ cfs.Ino) error {
			// GetXattr itself knows that a new file has none, and sends no query.
			err := client.QueryXattr(ctx, c, i, "user.x")
			if cfs.KindOf(err) == cfs.NoAttr {
				return nil
			}
			return err
		},
		"link": func(ctx context.Context, i, _ cfs.Ino) error {
			_, err := c.Link(ctx, me, i, cfs.RootIno, fmt.Sprint("link", i))
			return err
		},
		"rename to elsewhere": func(ctx context.Context, i, _ cfs.Ino) error {
			return c.Rename(ctx, me, dir, "f", cfs.RootIno, fmt.Sprint("moved", i), 0)
		},
		"rmdir of what is not empty": func(ctx context.Context, _, sub cfs.Ino) error {
			if _, err := c.Create(ctx, me, sub, "in it", cfs.ModeRegular, 0, "", true); err != nil {
				return err
			}
			if err := c.Rmdir(ctx, me, dir, "d"); cfs.KindOf(err) != cfs.NotEmpty {
				return errors.Join(err, errors.New("not refused as not empty"))
			}
			return nil
		},
		"statfs": func(ctx context.Context, _, _ cfs.Ino) error { _, err := c.Statfs(ctx); return err },
		"lock": func(ctx context.Context, i, _ cfs.Ino) error {
			return c.SetLock(ctx, i, cfs.Lock{Kind: cfs.LockFlock, Type: cfs.LockRead, Owner: 1}, false)
		},
		"copy": func(ctx context.Context, i, _ cfs.Ino) error {
			f, err := file(ctx, i)
			g, err2 := c.Open(ctx, put(t, c, "src", []byte("content")), unix.O_RDONLY)
			if err2 != nil {
				return err2
			}
			_, err3 := g.CopyRange(ctx, f, 0, 0, 10, 0)
			return errors.Join(err, err3, f.Close(ctx), g.Close(ctx))
		},
		"lease return": func(ctx context.Context, i, _ cfs.Ino) error { return client.ReturnLease(ctx, c, i) },
	} {
		runStep(t, name, func(t *testing.T) {
			ctx := t.Context()
			a, err := c.Create(ctx, me, top, name, cfs.ModeDir|0o700, 0, "", true)
			must(t, err)
			dir = a.Ino
			must(t, c.SyncDir(ctx, top))
			release := cl.stall(t, cfs.OpCreate)
			i, err := c.Create(ctx, me, dir, "f", cfs.ModeRegular|0o600, 0, "", true)
			must(t, err)
			sub, err := c.Create(ctx, me, dir, "d", cfs.ModeDir|0o700, 0, "", true)
			must(t, err)
			done := make(chan error, 1)
			go func() { done <- do(ctx, i.Ino, sub.Ino) }()
			select {
			case err := <-done:
				t.Errorf("it did not wait: %v", err)
				done <- err
			case <-time.After(50 * time.Millisecond):
			}
			release()
			must(t, <-done)
			must(t, c.SyncDir(ctx, dir))
			if cl.attr(i.Ino).Ino == 0 || cl.attr(sub.Ino).Ino == 0 {
				t.Error("the creates were not committed")
			}
		})
	}
}

// Another client lists every completed create, while the lease holder keeps creating files.
func TestRecallCommitsQueuedCreates(t *testing.T) {
	inBubble(t, testRecallCommitsQueuedCreates)
}

func testRecallCommitsQueuedCreates(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	other := cl.mount(t, exclusiveLeases)
	ctx := t.Context()
	var made atomic.Int64
	stop := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for k := 0; ; k++ {
			select {
			case <-stop:
				return
			default:
			}
			if _, err := c.Create(ctx, me, dir, fmt.Sprintf("%06d", k), cfs.ModeRegular|0o600, 0, "", true); err != nil {
				t.Error(err)
				return
			}
			made.Store(int64(k + 1))
		}
	})
	testkit.Eventually(t, "some files", func() bool { return made.Load() > 50 })
	for range 10 {
		least := made.Load()
		if n := int64(len(names(t, other, dir))); n < least {
			t.Errorf("%d names where %d were made before", n, least)
		}
	}
	close(stop)
	wg.Wait()
	if n := len(names(t, other, dir)); n != int(made.Load()) {
		t.Errorf("%d names of %d", n, made.Load())
	}
	// The creator may reacquire the directory after any listing but the last.
	if cl.attr(dir).Owner != 0 {
		t.Error("the exclusive lease was not returned")
	}
}

// Queued operations are applied exactly once across changes of leader.
func TestWriteBehindSurvivesLeaderChange(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testWriteBehindSurvivesLeaderChange)
}

func testWriteBehindSurvivesLeaderChange(t *testing.T) {
	cl := newCluster(t, threeVoters)
	c, dir := cl.mountWriteBehind(t)
	for k := range 300 {
		if k == 100 || k == 200 {
			cl.restartLeader()
		}
		_, err := c.Create(t.Context(), me, dir, fmt.Sprint(k), cfs.ModeRegular|0o600, 0, "", true)
		must(t, err)
	}
	must(t, c.SyncDir(t.Context(), dir))
	if got := cl.read(&cfs.Query{Kind: cfs.QueryReadDir, Dir: dir, Limit: 1000}); len(got.Entries) != 300 {
		t.Errorf("%d names", len(got.Entries))
	}
}

// If the session expires, queued creates disappear and their callers get an error.
func TestWriteBehindReportsSessionExpiry(t *testing.T) {
	inBubble(t, testWriteBehindReportsSessionExpiry)
}

func testWriteBehindReportsSessionExpiry(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	release := cl.stall(t, cfs.OpCreate)
	a, err := c.Create(ctx, me, dir, "f", cfs.ModeRegular|0o600, 0, "", true)
	must(t, err)
	f := c.OpenNew(a, unix.O_RDWR)
	e, err := c.Create(ctx, me, dir, "empty", cfs.ModeRegular|0o600, 0, "", true)
	must(t, err)
	g := c.OpenNew(e, unix.O_RDWR)
	write(t, f, []byte("lost"), 0)
	sub, err := c.Create(ctx, me, dir, "sub", cfs.ModeDir|0o700, 0, "", true)
	must(t, err)
	before := time.Now()
	cl.expire(c.Session())
	release()
	wantKind(t, f.Sync(ctx), cfs.NoSession)
	_, err = g.Write(ctx, []byte("x"), 0)
	for err == nil { // until the client reports the loss
		time.Sleep(time.Millisecond)
		_, err = g.Write(ctx, []byte("x"), 0)
	}
	wantKind(t, err, cfs.NoSession)
	_, err = c.Lookup(ctx, dir, "f")
	wantKind(t, err, cfs.NotFound)
	_, err = c.GetAttr(ctx, a.Ino)
	wantKind(t, err, cfs.Stale)
	if all := names(t, c, dir); len(all) != 0 {
		t.Errorf("there are %v", all)
	}
	_ = g.Close(ctx) // The later writes are lost too.
	must(t, f.Close(ctx))
	wantKind(t, c.SyncDir(ctx, dir), cfs.NoSession)
	wantKind(t, c.SyncDir(ctx, dir), cfs.IO)
	c.ClearLosses()
	must(t, c.SyncDir(ctx, dir))
	for _, i := range []cfs.Ino{dir, sub.Ino} {
		wantKind(t, c.NamesLost(i, before), cfs.NoSession)
		must(t, c.NamesLost(i, time.Now()))
	}
	must(t, c.NamesLost(cfs.RootIno, before))
	client.OverflowLostNames(c)
	wantKind(t, c.NamesLost(dir, before), cfs.NoSession)
	c.ClearLosses()
	// The new session has no lease on dir, but gets one on a new directory.
	d, err := c.Create(ctx, me, dir, "new", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	testkit.Eventually(t, "inode numbers", func() bool { return client.HasInodeNumbers(c) })
	untar(t, c, d.Ino, "f", []byte("x"))
	must(t, c.SyncDir(ctx, d.Ino))
}

// A create that the leader rejects does not fail the others in its batch.
func TestWriteBehindIsolatesRejectedCreate(t *testing.T) {
	inBubble(t, testWriteBehindIsolatesRejectedCreate)
}

func testWriteBehindIsolatesRejectedCreate(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	var files []*client.File
	release := cl.stall(t, cfs.OpCreate)
	// Create a conflicting entry that the client's cache does not know.
	submit(t, c, cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: "3", Attr: cfs.Attr{Mode: cfs.ModeRegular}})
	for k := range 10 {
		a, err := c.Create(ctx, me, dir, fmt.Sprint(k), cfs.ModeRegular|0o600, 0, "", true)
		must(t, err)
		f := c.OpenNew(a, unix.O_RDWR)
		write(t, f, []byte("x"), 0)
		files = append(files, f)
	}
	release()
	for k, f := range files {
		if err := f.Sync(ctx); (cfs.KindOf(err) == cfs.Exists) != (k == 3) || err != nil && k != 3 {
			t.Errorf("file %d: %v", k, err)
		}
		must(t, f.Sync(ctx))
		must(t, f.Close(ctx))
		if a := cl.attr(inoOf(f)); (a.Ino == 0) != (k == 3) {
			t.Errorf("file %d: %+v", k, a)
		}
	}
	wantKind(t, c.SyncDir(ctx, dir), cfs.Exists)
	if all := names(t, c, dir); len(all) != 10 {
		t.Errorf("names %v", all)
	}
}

// A queued create gets the mode from the default ACL that its directory has at the time.
func TestDefaultACLUnderWriteBehind(t *testing.T) { inBubble(t, testDefaultACLUnderWriteBehind) }

func testDefaultACLUnderWriteBehind(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	untar(t, c, dir, "before", nil)
	count := counter(t, c, "name_operations_behind")
	if count == 0 {
		t.Error("no create was queued")
	}
	acl := []byte{2, 0, 0, 0, 1, 0, 7, 0, 255, 255, 255, 255, 4, 0, 7, 0, 255, 255, 255, 255, 32, 0, 0, 0, 255, 255, 255, 255}
	must(t, c.SetXattr(ctx, me, dir, cfs.XattrACLDefault, acl, 0))
	a, err := c.Create(ctx, cfs.Cred{Umask: 0o077}, dir, "with", cfs.ModeRegular|0o666, 0, "", true)
	must(t, err)
	must(t, c.RemoveXattr(ctx, me, dir, cfs.XattrACLDefault))
	b, err := c.Create(ctx, cfs.Cred{Umask: 0o077}, dir, "without", cfs.ModeRegular|0o666, 0, "", true)
	must(t, err)
	if a.Mode&0o777 != 0o660 || b.Mode&0o777 != 0o600 {
		t.Errorf("mode %o with the ACL and %o without", a.Mode, b.Mode)
	}
	if counter(t, c, "name_operations_behind") != count+2 {
		t.Error("a create was not queued")
	}
	cl.wantCommitted(t, c, visible(a))
	cl.wantCommitted(t, c, visible(b))
}

// Goroutines create the same names, and mix queued with synchronous operations.
func TestWriteBehindConcurrentCallers(t *testing.T) { inBubble(t, testWriteBehindConcurrentCallers) }

func testWriteBehindConcurrentCallers(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	var wg sync.WaitGroup
	var won atomic.Int64
	const each = 60
	for w := range 6 {
		wg.Go(func() {
			sub, err := c.Create(ctx, me, dir, fmt.Sprint("own ", w), cfs.ModeDir|0o755, 0, "", true)
			must(t, err)
			for k := range each {
				if _, err := c.Create(ctx, me, dir, fmt.Sprint(k), cfs.ModeRegular|0o600, 0, "", true); err == nil {
					won.Add(1)
				} else {
					wantKind(t, err, cfs.Exists)
				}
				untar(t, c, sub.Ino, fmt.Sprint(k), []byte("x"))
				switch k % 4 {
				case 0:
					must(t, c.Unlink(ctx, me, sub.Ino, fmt.Sprint(k)))
				case 1:
					must(t, c.Rename(ctx, me, sub.Ino, fmt.Sprint(k), sub.Ino, fmt.Sprint("r", k), 0))
				case 2:
					must(t, c.SyncDir(ctx, sub.Ino))
				}
			}
			if n := len(names(t, c, sub.Ino)); n != each-each/4 {
				t.Errorf("%d names", n)
			}
			if a, err := c.GetAttr(ctx, dir); err != nil || a.Nlink < 3 {
				t.Errorf("%+v %v", a, err)
			}
		})
	}
	wg.Wait()
	if won.Load() != each {
		t.Errorf("%d names were made %d times", each, won.Load())
	}
	must(t, c.SyncDir(ctx, dir))
	if a := cl.attr(dir); a.Nlink != 8 {
		t.Errorf("%+v", a)
	}
	if a, err := c.GetAttr(ctx, dir); err != nil || a != cl.attr(dir) {
		t.Errorf("client %+v, cluster %+v", a, cl.attr(dir))
	}
}

// A queued unlink is visible at once, and an open file survives it until the last close.
func TestWriteBehindBatchesUnlinks(t *testing.T) { inBubble(t, testWriteBehindBatchesUnlinks) }

func testWriteBehindBatchesUnlinks(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	ops, commands := cl.countCommands()
	before := commands()
	const files = 40
	for k := range files {
		untar(t, c, dir, fmt.Sprint(k), []byte("never put"))
		must(t, c.Unlink(ctx, me, dir, fmt.Sprint(k)))
		_, err := c.Lookup(ctx, dir, fmt.Sprint(k))
		wantKind(t, err, cfs.NotFound)
	}
	a, err := c.Create(ctx, me, dir, "open", cfs.ModeRegular|0o600, 0, "", true)
	must(t, err)
	f := c.OpenNew(a, unix.O_RDWR)
	write(t, f, []byte("kept"), 0)
	must(t, c.Unlink(ctx, me, dir, "open"))
	must(t, c.SyncDir(ctx, dir))
	if n := commands() - before; n > files/2 || ops(cfs.OpUnlink) != files+1 || ops(cfs.OpWrite) != 0 {
		t.Errorf("%d commands, %d unlinks, %d writes", n, ops(cfs.OpUnlink), ops(cfs.OpWrite))
	}
	if got, err := f.Attr(ctx); err != nil || got.Nlink != 0 || got.Size != 4 {
		t.Errorf("%+v %v", got, err)
	}
	must(t, f.Sync(ctx))
	if is := cl.attr(a.Ino); is.Nlink != 0 || is.Size != 4 {
		t.Errorf("committed: %+v", is)
	}
	must(t, f.Close(ctx))
	client.AwaitReleases(ctx, c)
	if cl.attr(a.Ino).Ino != 0 {
		t.Error("the orphan still exists after its last close")
	}
	if all := names(t, c, dir); len(all) != 0 {
		t.Errorf("names %v", all)
	}
	if n := client.ExclusiveLeases(c); n != 1 {
		t.Errorf("%d exclusive leases", n)
	}
}

func TestWriteBehindErrorsReleaseLocks(t *testing.T) { inBubble(t, testWriteBehindErrorsReleaseLocks) }

func testWriteBehindErrorsReleaseLocks(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	d, err := c.Create(ctx, me, dir, "d", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	_, err = c.Create(ctx, me, d.Ino, "f", cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	e, err := c.Create(ctx, me, dir, "e", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	wantKind(t, c.Unlink(ctx, me, dir, "e"), cfs.IsDir)
	wantKind(t, c.Rmdir(ctx, me, d.Ino, "f"), cfs.NotDir)
	// The source is inside the target.
	wantKind(t, c.Rename(ctx, me, d.Ino, "f", dir, "d", 0), cfs.NotEmpty)
	_, err = c.Create(ctx, me, e.Ino, "g", cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	must(t, c.SyncDir(ctx, dir))
}

// An fsync of a new file commits its entry and data in one command. A rejected write does not fail
// the others in that command.
func TestSyncPiggybacksOnQueuedCreate(t *testing.T) { inBubble(t, testSyncPiggybacksOnQueuedCreate) }

func testSyncPiggybacksOnQueuedCreate(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	_, commands := cl.countCommands()
	const files, writers = 20, 8
	createFile := func(name string, n int) cfs.Ino {
		a, err := c.Create(ctx, me, dir, name, cfs.ModeRegular|0o600, 0, "", true)
		must(t, err)
		f := c.OpenNew(a, unix.O_WRONLY)
		write(t, f, bytes.Repeat([]byte{byte(n)}, n), 0)
		_, err = c.SetAttr(ctx, me, a.Ino, cfs.SetMode, cfs.Attr{Mode: 0o640})
		must(t, err)
		must(t, f.Sync(ctx))
		if is := cl.attr(a.Ino); is.Size != uint64(n) || is.Mode&cfs.ModePerm != 0o640 {
			t.Errorf("%s is not durable: %+v", name, is)
		}
		must(t, f.Close(ctx))
		return a.Ino
	}
	before := commands()
	for k := range files {
		createFile(fmt.Sprint("alone ", k), 100+k)
	}
	if n := commands() - before; n > files*5/4 {
		t.Errorf("%d commands for %d files", n, files)
	}
	var wg sync.WaitGroup
	var refused atomic.Int64
	cl.beforeCommand.set(func(cmd *cfs.Command) { // Every fifth write gets a stale epoch.
		for i := range cmd.Ops {
			if op := &cmd.Ops[i]; op.Kind == cfs.OpWrite && len(op.Epochs) > 0 && refused.Add(1)%5 == 1 {
				op.Epochs[0].Epoch--
			}
		}
	})
	inos := [writers]cfs.Ino{}
	for w := range writers {
		wg.Go(func() {
			for k := range files {
				inos[w] = createFile(fmt.Sprint(w, " ", k), 100_000*(k%2)+w+1)
			}
		})
	}
	wg.Wait()
	if refused.Load() == 0 {
		t.Error("nothing was refused")
	}
	other := cl.mount(t, exclusiveLeases)
	for w, i := range inos {
		f, err := other.Open(ctx, i, unix.O_RDONLY)
		must(t, err)
		got := [1]byte{}
		n, err := f.Read(ctx, got[:], 0)
		must(t, err)
		if n != 1 || got[0] != byte(100_000+w+1) {
			t.Errorf("writer %d: %d %d", w, n, got[0])
		}
		must(t, f.Close(ctx))
	}
}

// Creates are still queued when there are more files than a client may keep leased.
func TestWriteBehindBeyondLeaseLimit(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testWriteBehindBeyondLeaseLimit)
}

func testWriteBehindBeyondLeaseLimit(t *testing.T) {
	noRace(t)
	const files = 20_000
	cl := newCluster(t, oneDevice).withoutHooks()
	c, dir := cl.mountWriteBehind(t)
	for i := range files {
		_, err := c.Create(t.Context(), me, dir, fmt.Sprint(i), cfs.ModeRegular|0o644, 0, "", true)
		must(t, err)
	}
	must(t, c.SyncDir(t.Context(), dir))
	if n := counter(t, c, "name_operations_behind"); n < files {
		t.Errorf("%d of %d creates were queued", n, files)
	}
}
