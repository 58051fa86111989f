package treecopy

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/perm"
)

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// fixture is a simulated cluster, and a caching client that works with paths.
type fixture struct {
	*testing.T
	cluster *testcluster.Cluster
	c       *testcluster.Client
	ctx     context.Context
	root    cfs.Ino // of the snapshot
	dir     string  // of the snapshot

	// before, if set, runs before each command of a job. A result other than 0 rejects the command.
	before    func([]cfs.Op) cfs.Kind
	readBytes atomic.Int64 // that jobs have read from stripes
}

func withFixture(t *testing.T, test func(*fixture)) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		cluster := testcluster.New(t, testcluster.Options{World: w})
		test(&fixture{T: t, cluster: cluster, c: cluster.NewClient(t, client.Config{WriteBehind: true, NoAtime: true}), ctx: t.Context()})
	})
}

type observedClient struct {
	rawClient
	f *fixture
}

func (o observedClient) Submit(ctx context.Context, ops []cfs.Op) (*cfs.Reply, error) {
	if o.f.before != nil {
		if kind := o.f.before(ops); kind != cfs.KindOK {
			return &cfs.Reply{Kind: kind}, nil
		}
	}
	return o.rawClient.Submit(ctx, ops)
}

func (o observedClient) Read(ctx context.Context, extents []cfs.Extent, p []byte) error {
	o.f.readBytes.Add(int64(len(p)))
	return o.rawClient.Read(ctx, extents, p)
}

func (f *fixture) snapshot(dir string) {
	f.root, f.dir = must(f.cluster.Admin.CreateSnapshot(f.ctx, dir, "s")).Root, dir
}

func (f *fixture) restore(job Job) (Result, error) {
	s := must(openSession(f.ctx, f.cluster.AdminHost.ClientConfig(client.Config{})))
	defer func() { check(s.close(f.ctx)) }()
	s.rawClient = observedClient{s.rawClient, f}
	job.Root, job.Dir, job.Sub = f.root, f.dir, path.Clean(job.Sub)
	return run(f.ctx, s, job)
}

func (f *fixture) stat(name string) cfs.Attr {
	a := must(f.c.GetAttr(f.ctx, cfs.RootIno))
	for _, part := range components(name) {
		a = must(f.c.Lookup(f.ctx, a.Ino, part))
	}
	return a
}

func (f *fixture) create(name string, mode uint32, target string) cfs.Attr {
	return must(f.c.Create(f.ctx, cfs.Cred{UID: 7, GID: 8}, f.stat(path.Dir(name)).Ino, path.Base(name), mode, 0, target, false))
}

func (f *fixture) mkdir(names ...string) {
	for _, name := range names {
		f.create(name, cfs.ModeDir|0o750, "")
	}
}

// write writes to a file, which it creates if necessary. All files have the same mtime.
func (f *fixture) write(name, data string, offsets ...uint64) {
	ino := f.create(name, cfs.ModeRegular|0o640, "").Ino
	file := must(f.c.Open(f.ctx, ino, os.O_RDWR))
	for _, off := range offsets {
		must(file.Write(f.ctx, []byte(data), off))
	}
	check(file.Close(f.ctx))
	must(f.c.SetAttr(f.ctx, cfs.Cred{}, ino, cfs.SetMtime, cfs.Attr{MtimeNS: 1e9}))
}

func (f *fixture) link(from, to string) {
	must(f.c.Link(f.ctx, cfs.Cred{}, f.stat(from).Ino, f.stat(path.Dir(to)).Ino, path.Base(to)))
}

func (f *fixture) unlink(name string) {
	check(f.c.Unlink(f.ctx, cfs.Cred{}, f.stat(path.Dir(name)).Ino, path.Base(name)))
}

func (f *fixture) setXattr(name, key string, value []byte) {
	check(f.c.SetXattr(f.ctx, cfs.Cred{}, f.stat(name).Ino, key, value, 0))
}

// sample creates a tree with every kind of inode at /p, and takes a snapshot of it.
func (f *fixture) sample() {
	f.mkdir("/p", "/p/d", "/p/d/e", "/p/d/e/plain")
	f.create("/p/setgid", cfs.ModeDir|0o2770, "")
	f.create("/p/setuid", cfs.ModeRegular|0o4755, "")
	f.create("/p/d/fifo", cfs.ModeFIFO|0o600, "")
	f.create("/p/d/soft", cfs.ModeSymlink|0o777, "e")
	f.create("/p/d/e/soft", cfs.ModeSymlink|0o777, "small")
	f.write("/p/d/e/small", "small", 0)
	f.write("/p/large", strings.Repeat("large", 20_000), 0, 200_000)
	for i := range uint64(2*extentPage + 1) {
		f.write("/p/sparse", "x", i*8192)
	}
	f.link("/p/large", "/p/d/hard")
	f.link("/p/d/fifo", "/p/fifo")
	f.setXattr("/p/large", "user.a", []byte("value"))
	f.setXattr("/p/d", cfs.XattrACLAccess, perm.UserACL(0o700, 9, 5).Encode())
	f.setXattr("/p/d", cfs.XattrACLDefault, perm.UserACL(0o700, 10, 7).Encode())
	dir := f.stat("/p").Ino
	file, _, err := f.c.Tmpfile(f.ctx, cfs.Cred{}, dir, 0o644, false, os.O_RDWR)
	must(must(file, err).Write(f.ctx, []byte("object"), 0))
	check(file.Publish(f.ctx, cfs.Cred{}, dir, "object", client.Publication{Digest: []byte("digest")}))
	check(file.Close(f.ctx))
	f.snapshot("/p")
}

// describe returns what a copy must keep of each name in a tree, except for the times of
// directories and the hard links.
func (f *fixture) describe(root string) map[string]string {
	tree := map[string]string{}
	var walk func(string, cfs.Ino)
	walk = func(name string, ino cfs.Ino) {
		a := must(f.c.GetAttr(f.ctx, ino))
		tree[name] = fmt.Sprintf("%o %d:%d", a.Mode, a.UID, a.GID)
		for _, key := range must(f.c.ListXattr(f.ctx, ino)) {
			tree[name] += fmt.Sprintf(" %s=%x", key, must(f.c.GetXattr(f.ctx, ino, key)))
		}
		switch a.Mode & cfs.ModeType {
		case cfs.ModeSymlink:
			tree[name] += fmt.Sprint(must(f.c.Readlink(f.ctx, ino)), a.MtimeNS)
		case cfs.ModeRegular:
			file, data := must(f.c.Open(f.ctx, ino, os.O_RDONLY)), make([]byte, a.Size)
			must(file.Read(f.ctx, data, 0))
			check(file.Close(f.ctx))
			digest, _ := f.c.Digest(f.ctx, ino) // Most files have none.
			tree[name] += fmt.Sprintf(" %d %d %x %s", a.MtimeNS, a.Size, crc32.ChecksumIEEE(data), digest)
		case cfs.ModeDir:
			for page := must(f.c.ReadDirAfter(f.ctx, ino, "")); len(page) > 0; page = must(f.c.ReadDirAfter(f.ctx, ino, page[len(page)-1].Name)) {
				for _, e := range page {
					walk(path.Join(name, e.Name), e.Ino)
				}
			}
		}
	}
	walk(".", f.stat(root).Ino)
	return tree
}

func (f *fixture) wantTree(root string, want map[string]string) {
	f.Helper()
	if got := f.describe(root); !maps.Equal(got, want) {
		f.Errorf("%s holds\n%q, want\n%q", root, got, want)
	}
}

func (f *fixture) wantLinked(a, b string, want bool) {
	f.Helper()
	if got := f.stat(a).Ino == f.stat(b).Ino; got != want {
		f.Errorf("%s and %s are one inode: %v, want %v", a, b, got, want)
	}
}
