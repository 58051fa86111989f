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
	"github.com/claudefs/claudefs/wire"
)

func names(t testing.TB, c *client.Client, dir cfs.Ino) (all []string) {
	t.Helper()
	d, err := c.OpenDir(t.Context(), dir)
	must(t, err)
	for at := uint64(0); ; at++ {
		e, ok, err := d.At(t.Context(), at)
		must(t, err)
		if !ok {
			return all
		}
		all = append(all, e.Name)
	}
}

// TestBehind: many files are made with few commands, and are as the cluster has them in the end.
func TestBehind(t *testing.T) { inBubble(t, testBehind) }

func testBehind(t *testing.T) {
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
		tarred(t, "here", a, 7)
		want[i] = a
	}
	here := names(t, c, dir)
	must(t, c.SyncDir(ctx, dir))
	if n := commands() - before; n > files/5 || ops(cfs.OpCreate) != files {
		t.Errorf("%d commands, %d of files made", n, ops(cfs.OpCreate))
	}
	if len(here) != files {
		t.Errorf("%d names", len(here))
	}
	other := cl.mount(t, exclusiveLeases)
	if theirs := names(t, other, dir); fmt.Sprint(theirs) != fmt.Sprint(here) {
		t.Errorf("another lists %v", theirs)
	}
	check2 := func(i cfs.Ino, a cfs.Attr) {
		got, err := other.GetAttr(ctx, i)
		must(t, err)
		tarred(t, "elsewhere", got, 7)
		if got.BtimeNS != a.BtimeNS || got.CtimeNS != a.CtimeNS {
			t.Errorf("another sees %+v, here was %+v", got, a)
		}
	}
	for i, a := range want {
		check2(i, a)
	}
}

// TestBehindAttributes: what is computed here is what the cluster makes, field by field.
func TestBehindAttributes(t *testing.T) { inBubble(t, testBehindAttributes) }

func testBehindAttributes(t *testing.T) {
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
						t.Errorf("mode %o umask %o: here %+v\nthere %+v", mode, umask, x, is)
					}
				}
			}
		}
	}
	if n := counter(t, c, "name_operations_behind") - count; n != 3*5*3 {
		t.Errorf("%d were made behind", n)
	}
}

// TestBehindDirAttributes: what is set of an owned directory, between changes of its names, is here what the cluster
// makes of it, and takes no command of its own.
func TestBehindDirAttributes(t *testing.T) { inBubble(t, testBehindDirAttributes) }

func testBehindDirAttributes(t *testing.T) {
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
			if n <= k%5 { // so that each is the last of some
				must(t, change())
			}
		}
		here[d.Ino], err = c.GetAttr(ctx, d.Ino)
		must(t, err)
	}
	must(t, c.SyncDir(ctx, top))
	if n := commands() - before; n > dirs/2 {
		t.Errorf("%d commands", n)
	}
	for i, a := range here {
		if is := cl.attr(i); is.Mode != a.Mode || is.UID != a.UID || is.GID != a.GID || is.Nlink != a.Nlink ||
			is.AtimeNS != a.AtimeNS || is.MtimeNS != a.MtimeNS || is.CtimeNS != a.CtimeNS {
			t.Errorf("here %+v\nthere %+v", a, is)
		}
	}
}

// TestBehindOrder: a name in a directory never comes before the directory; what is not there yet can be used as if it were.
func TestBehindOrder(t *testing.T) { inBubble(t, testBehindOrder) }

func testBehindOrder(t *testing.T) {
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
		t.Error("they are there already")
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
		t.Error("they are not there")
	}
}

func withTimeout(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// TestBehindBarriers: every command and query that names what is pending comes after it.
func TestBehindBarriers(t *testing.T) { inBubble(t, testBehindBarriers) }

func testBehindBarriers(t *testing.T) {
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
		"surrender": func(ctx context.Context, i, _ cfs.Ino) error { return client.ReturnLease(ctx, c, i) },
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
				t.Error("they are not there")
			}
		})
	}
}

// TestBehindRecall: another that asks gets all that was done, while the owner goes on.
func TestBehindRecall(t *testing.T) { inBubble(t, testBehindRecall) }

func testBehindRecall(t *testing.T) {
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
		t.Error("still owned")
	}
}

// TestBehindNewLeader: what is pending goes to the next leader, once.
func TestBehindNewLeader(t *testing.T) { inBubble(t, testBehindNewLeader) }

func testBehindNewLeader(t *testing.T) {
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

// TestBehindSessionLost: who made it is told, and the names are not there any more.
func TestBehindSessionLost(t *testing.T) { inBubble(t, testBehindSessionLost) }

func testBehindSessionLost(t *testing.T) {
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
	for err == nil { // until it is known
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
	_ = g.Close(ctx) // what was written since is lost too
	must(t, f.Close(ctx))
	wantKind(t, c.SyncDir(ctx, dir), cfs.NoSession)
	must(t, c.SyncDir(ctx, dir)) // who is told once
	for _, i := range []cfs.Ino{dir, sub.Ino} {
		wantKind(t, c.NamesLost(i, before), cfs.NoSession)
		must(t, c.NamesLost(i, time.Now()))
	}
	must(t, c.NamesLost(cfs.RootIno, before))
	client.OverflowLostNames(c)
	wantKind(t, c.NamesLost(dir, before), cfs.NoSession)
	// In the new session the old way, and what it makes anew it owns.
	d, err := c.Create(ctx, me, dir, "anew", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	testkit.Eventually(t, "inode numbers", func() bool { return client.HasInodeNumbers(c) })
	untar(t, c, d.Ino, "f", []byte("x"))
	must(t, c.SyncDir(ctx, d.Ino))
}

// TestBehindRefused: one that the cluster refuses takes nobody else with it.
func TestBehindRefused(t *testing.T) { inBubble(t, testBehindRefused) }

func testBehindRefused(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	var files []*client.File
	release := cl.stall(t, cfs.OpCreate)
	// As if somebody had got past the lease.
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

// TestBehindACL: in a directory with a default ACL the cluster makes files, which get it.
func TestBehindACL(t *testing.T) { inBubble(t, testBehindACL) }

func testBehindACL(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	untar(t, c, dir, "before", nil)
	count := counter(t, c, "name_operations_behind")
	if count == 0 {
		t.Error("nothing was made behind")
	}
	acl := []byte{2, 0, 0, 0, 1, 0, 7, 0, 255, 255, 255, 255, 4, 0, 7, 0, 255, 255, 255, 255, 32, 0, 0, 0, 255, 255, 255, 255}
	must(t, c.SetXattr(ctx, me, dir, cfs.XattrACLDefault, acl, 0))
	a, err := c.Create(ctx, cfs.Cred{Umask: 0o077}, dir, "with", cfs.ModeRegular|0o666, 0, "", true)
	must(t, err)
	if a.Mode&0o777 != 0o660 || counter(t, c, "name_operations_behind") != count {
		t.Errorf("mode %o", a.Mode)
	}
	must(t, c.RemoveXattr(ctx, me, dir, cfs.XattrACLDefault))
	_, err = c.Create(ctx, me, dir, "without", cfs.ModeRegular|0o666, 0, "", true)
	must(t, err)
	if counter(t, c, "name_operations_behind") != count+1 {
		t.Error("made at once")
	}
}

// TestBehindTogether: makers of one name and of many directories, commands between them, for the race detector.
func TestBehindTogether(t *testing.T) { inBubble(t, testBehindTogether) }

func testBehindTogether(t *testing.T) {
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
		t.Errorf("here %+v, there %+v", a, cl.attr(dir))
	}
}

// TestBehindUnlink: what is removed in memory is gone at once, and with few commands; what is open stays until it is closed.
func TestBehindUnlink(t *testing.T) { inBubble(t, testBehindUnlink) }

func testBehindUnlink(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	ops, commands := cl.countCommands()
	before := commands()
	const files = 100
	for k := range files {
		untar(t, c, dir, fmt.Sprint(k), []byte("never put"))
	}
	for k := range files {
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
		t.Errorf("in the state: %+v", is)
	}
	must(t, f.Close(ctx))
	client.AwaitReleases(ctx, c)
	if cl.attr(a.Ino).Ino != 0 {
		t.Error("it is still there after its last close")
	}
	if all := names(t, c, dir); len(all) != 0 {
		t.Errorf("names %v", all)
	}
	if n := client.ExclusiveLeases(c); n != 1 {
		t.Errorf("%d inodes are owned", n)
	}
}

// TestBehindRenameIsTheLastWord: what became of a name before something was renamed to it, or away, is not what it is later, when
// the directory is not this client's any more.
func TestBehindRenameIsTheLastWord(t *testing.T) { inBubble(t, testBehindRenameIsTheLastWord) }

func testBehindRenameIsTheLastWord(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	make := func(name string) cfs.Ino {
		a, err := c.Create(ctx, me, dir, name, cfs.ModeRegular|0o644, 0, "", true)
		must(t, err)
		return a.Ino
	}
	make("final")
	must(t, c.SyncDir(ctx, dir))
	i := make("tmp")
	must(t, c.Unlink(ctx, me, dir, "final"))
	must(t, c.Rename(ctx, me, dir, "tmp", dir, "final", 0))
	must(t, c.SyncDir(ctx, dir))
	must(t, client.ReturnLease(ctx, c, dir))
	if a, err := c.Lookup(ctx, dir, "final"); err != nil || a.Ino != i {
		t.Errorf("the new name is %d, %v", a.Ino, err)
	}
	if a, err := c.Lookup(ctx, dir, "tmp"); cfs.KindOf(err) != cfs.NotFound {
		t.Errorf("the old name is %d, %v", a.Ino, err)
	}
}

// TestBehindRefusals: what is refused leaves nothing locked.
func TestBehindRefusals(t *testing.T) { inBubble(t, testBehindRefusals) }

func testBehindRefusals(t *testing.T) {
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
	wantKind(t, c.Rename(ctx, me, d.Ino, "f", dir, "d", 0), cfs.NotEmpty) // it is in there
	_, err = c.Create(ctx, me, e.Ino, "g", cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	must(t, c.SyncDir(ctx, dir))
}

// found is a directory with files that another client has made and left alone, as a client finds it that has it listed.
func (cl *cluster) found(t *testing.T, c *client.Client, files int) cfs.Ino {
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

// TestAcquired: what is done to a directory that others have made is done with few commands too, once all its names are known.
func TestAcquired(t *testing.T) { inBubble(t, testAcquired) }

func testAcquired(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, top := cl.mountWriteBehind(t)
	ctx := t.Context()
	const files = 100
	ops, commands := cl.countCommands()
	runStep(t, "removal", func(t *testing.T) {
		dir := cl.found(t, c, files)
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
			t.Errorf("its owner is %d", a.Owner)
		}
	})
	runStep(t, "creation", func(t *testing.T) {
		dir := cl.found(t, c, files)
		before := commands()
		for k := range files {
			untar(t, c, dir, fmt.Sprint("new ", k), []byte("content"))
		}
		must(t, c.SyncDir(ctx, dir))
		if n := commands() - before; n > files/5 {
			t.Errorf("%d commands", n)
		}
		other := cl.mount(t, exclusiveLeases)
		if n := len(names(t, other, dir)); n != 2*files {
			t.Errorf("another sees %d names", n)
		}
	})
	runStep(t, "names that are not known", func(t *testing.T) { // they are read when there is a second change
		dir := cl.found(t, c, files)
		client.EvictListing(c, dir)
		testkit.Eventually(t, "it is owned", func() bool {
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
				t.Error("a name is made in a directory that has gone")
			}
		}
		must(t, c.SyncDir(ctx, top))
		if a, err := c.GetAttr(ctx, top); err != nil || a.Nlink != 2 || a != cl.attr(top) {
			t.Errorf("%+v %v, there %+v", a, err, cl.attr(top))
		}
		t.Log(commands()-before, "commands")
	})
}

// TestAcquiredIsShared: of two that change one directory in turn neither waits for the other each time.
func TestAcquiredIsShared(t *testing.T) { inBubble(t, testAcquiredIsShared) }

func testAcquiredIsShared(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, _ := cl.mountWriteBehind(t)
	e, _ := cl.mountWriteBehind(t)
	ctx := t.Context()
	dir := cl.found(t, c, 10)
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
				t.Fatalf("here %+v, there %+v", a, is)
			}
		}
	}
	if n := cl.recalls.count(wire.RecallExclusive); n > 20 {
		t.Errorf("%d surrenders", n)
	}
}

// TestRide: fsync of a new file takes one command for its name and its bytes, and one that the cluster refuses spoils nobody else's.
func TestRide(t *testing.T) { inBubble(t, testRide) }

func testRide(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	_, commands := cl.countCommands()
	const files, writers = 20, 8
	make := func(name string, n int) cfs.Ino {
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
		make(fmt.Sprint("alone ", k), 100+k)
	}
	if n := commands() - before; n > files*5/4 {
		t.Errorf("%d commands for %d files", n, files)
	}
	var wg sync.WaitGroup
	var refused atomic.Int64
	cl.beforeCommand.set(func(cmd *cfs.Command) { // an epoch that has passed now and then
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
				inos[w] = make(fmt.Sprint(w, " ", k), 100_000*(k%2)+w+1)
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

// TestReplacing: what takes the place of another file is committed before it does.
func TestReplacing(t *testing.T) { inBubble(t, testReplacing) }

func testReplacing(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	ops, _ := cl.countCommands()
	untar(t, c, dir, "config", []byte("content"))
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		for i := range cmd.Ops {
			if op := &cmd.Ops[i]; op.Kind == cfs.OpRename && cl.attr(cl.read(&cfs.Query{Kind: cfs.QueryLookup, Dir: op.Dir, Name: op.Name}).Attr.Ino).Size != 7 {
				t.Errorf("%s is empty yet and takes the place of %s", op.Name, op.NewName)
			}
		}
	})
	for range 3 {
		untar(t, c, dir, "new", []byte("content"))
		must(t, c.Rename(ctx, me, dir, "new", dir, "config", 0))
		must(t, c.SyncDir(ctx, dir))
	}
	cl.beforeCommand.set(nil)
	untar(t, c, dir, "new", []byte("content")) // nothing is lost where nothing was
	before := ops(cfs.OpWrite)
	must(t, c.Rename(ctx, me, dir, "new", dir, "another", 0))
	if ops(cfs.OpWrite) != before {
		t.Error("a file was committed for a rename that replaces nothing")
	}

	f, err := c.Open(ctx, put(t, c, "rewritten", []byte("old content")), unix.O_RDWR|unix.O_TRUNC)
	must(t, err)
	write(t, f, []byte("content"), 0)
	must(t, f.Close(ctx))
	testkit.Eventually(t, "it is there without a wait", func() bool { return cl.attr(inoOf(f)).Size == 7 })
}

// TestBehindRename: names move with few commands, over others too.
func TestBehindRename(t *testing.T) { inBubble(t, testBehindRename) }

func testBehindRename(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	sub, err := c.Create(ctx, me, dir, "sub", cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	_, commands := cl.countCommands()
	before := commands()
	const files = 100
	inos := map[cfs.Ino]bool{}
	for k := range files {
		made, err := c.Create(ctx, me, dir, "tmp", cfs.ModeRegular|0o600, 0, "", true)
		must(t, err)
		i := made.Ino
		inos[i] = true
		to := sub.Ino
		if k%2 == 0 {
			to = dir
		}
		must(t, c.Rename(ctx, me, dir, "tmp", to, fmt.Sprint(k/4), 0)) // over one of before, each second time
		_, err = c.Lookup(ctx, dir, "tmp")
		wantKind(t, err, cfs.NotFound)
		if a, err := c.Lookup(ctx, to, fmt.Sprint(k/4)); err != nil || a.Ino != i {
			t.Fatalf("%+v %v", a, err)
		}
	}
	must(t, c.SyncDir(ctx, dir))
	if n := commands() - before; n > files/2 {
		t.Errorf("%d commands", n)
	}
	left := 0
	for i := range inos {
		if cl.attr(i).Nlink == 1 {
			left++
		}
	}
	other := cl.mount(t, exclusiveLeases)
	if a, z := names(t, other, dir), names(t, other, sub.Ino); left != files/2 || len(a) != files/4+1 || len(z) != files/4 {
		t.Errorf("%d files are left, names %v and %v", left, a, z)
	}
}

// TestReadWhileMoved: who reads a file waits for nothing that only moves it.
func TestReadWhileMoved(t *testing.T) { inBubble(t, testReadWhileMoved) }

func testReadWhileMoved(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	made, err := c.Create(ctx, me, dir, "old", cfs.ModeRegular|0o600, 0, "", true)
	must(t, err)
	f := c.OpenNew(made, unix.O_RDWR)
	_, err = f.Write(ctx, []byte("content"), 0)
	must(t, err)
	must(t, f.Sync(ctx))
	must(t, f.Close(ctx))
	must(t, c.SyncDir(ctx, dir))
	must(t, client.ReturnLease(ctx, c, made.Ino))

	release := cl.stall(t, cfs.OpRename)
	must(t, c.Rename(ctx, me, dir, "old", dir, "new", 0))
	soon, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if f, err = c.Open(soon, made.Ino, unix.O_RDONLY); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 7)
	if _, err := f.Read(soon, got, 0); err != nil || string(got) != "content" {
		t.Errorf("%q %v", got, err)
	}
	if cl.read(&cfs.Query{Kind: cfs.QueryLookup, Dir: dir, Name: "old"}).Kind != cfs.KindOK {
		t.Error("the name had moved before")
	}
	release()
	must(t, f.Close(ctx))
	must(t, c.SyncDir(ctx, dir))
}

// TestTimeOfARename: a rename changes the time of what it moves, at once and for good.
func TestTimeOfARename(t *testing.T) { inBubble(t, testTimeOfARename) }

func testTimeOfARename(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	ctx := t.Context()
	for _, owned := range []bool{true, false} {
		made, err := c.Create(ctx, me, dir, "old", cfs.ModeRegular|0o600, 0, "", true)
		must(t, err)
		if !owned {
			must(t, c.SyncDir(ctx, dir))
			must(t, client.ReturnLease(ctx, c, made.Ino))
		}
		must(t, c.Rename(ctx, me, dir, "old", dir, "new", 0))
		now, err := c.GetAttr(ctx, made.Ino)
		must(t, err)
		must(t, c.SyncDir(ctx, dir))
		later, err := c.GetAttr(ctx, made.Ino)
		must(t, err)
		if there := cl.attr(made.Ino); now.CtimeNS <= made.CtimeNS || later.CtimeNS != now.CtimeNS || there.CtimeNS != now.CtimeNS {
			t.Errorf("owned %v: made at %d, %d after the rename, %d when it was committed, %d in the cluster", owned, made.CtimeNS, now.CtimeNS, later.CtimeNS, there.CtimeNS)
		}
		must(t, c.Unlink(ctx, me, dir, "new"))
	}
}

// More files than a mount may own for long are made in memory all the same, in one directory.
func TestAllocatedManyFiles(t *testing.T) { inBubble(t, testAllocatedManyFiles) }

func testAllocatedManyFiles(t *testing.T) {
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
		t.Errorf("%d of %d files were made in memory", n, files)
	}
}
