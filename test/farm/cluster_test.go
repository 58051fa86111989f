package farm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/node"
)

const (
	voters     = 3
	driveBytes = 28_340_000_000_000 // usable in 30.72 TB
	// outAfter replaces the ten minutes after which a silent drive is rebuilt.
	outAfter = 6 * time.Second
)

var clientConfig = client.Config{WriteBehind: true, MemoryBytes: client.MinMemoryBytes}

// size is the shape of a cluster. The voters are in different racks.
type size struct{ servers, drives, racks, clients int }

type farm struct {
	*testcluster.Cluster
	size
	t       *testing.T
	ballast atomic.Pointer[map[cfs.DeviceID]uint64] // modelled bytes on each drive
	mounts  []*testcluster.Client
}

func (f *farm) must(err error) {
	if f.t.Helper(); err != nil {
		f.t.Fatal(err)
	}
}

// newFarm starts an empty cluster without clients.
func newFarm(t *testing.T, w *simhost.World, s size) *farm {
	f := &farm{size: s, t: t}
	f.ballast.Store(&map[cfs.DeviceID]uint64{})
	f.Cluster = testcluster.New(t, testcluster.Options{World: w, Servers: voters, Devices: s.drives, DeviceBytes: 96 << 20, Configure: func(c *node.Config) {
		c.FailureDomain, c.OutAfter = fmt.Sprint("rack-", (int(c.NodeID)-1)%s.racks), outAfter
		c.RestripeBytesPerSecond = 64 << 20
		c.Ballast = func(id cfs.DeviceID) (capacity, used uint64) { return driveBytes, (*f.ballast.Load())[id] }
	}})
	for len(f.Servers) < s.servers {
		_, err := f.Join(t.Context())
		f.must(err)
	}
	f.await(func(st *admin.Status) bool { return len(st.Devices) == s.servers*s.drives && settled(st) })
	return f
}

// settled reports whether the cluster is healthy and moves nothing.
func settled(st *admin.Status) bool { return st.Health.State == admin.Healthy && idle(st) }

func idle(st *admin.Status) bool {
	for _, j := range st.Jobs {
		if j.State == cfs.JobRunning.String() {
			return false
		}
	}
	return true
}

func (f *farm) await(ok func(*admin.Status) bool) *admin.Status {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), 2*time.Minute)
	defer cancel()
	for ; ; time.Sleep(time.Second) {
		st, err := f.Admin.Status(ctx)
		if f.must(err); ok(st) {
			return st
		}
		if deadline, _ := ctx.Deadline(); time.Until(deadline) < 10*time.Second {
			f.t.Fatalf("the cluster stays %s: %q", st.Health.State, st.Health.Problems)
		}
	}
}

func (f *farm) node(s *testcluster.Server) *node.Node {
	f.t.Helper()
	n, err := s.Node(f.t.Context())
	f.must(err)
	return n
}

func (f *farm) leader() *testcluster.Server {
	f.t.Helper()
	s, err := f.Leader(f.t.Context())
	f.must(err)
	return s
}

// startLabelled starts a server so that CPU profiles show its goroutines.
func startLabelled(s *testcluster.Server) {
	pprof.Do(context.Background(), pprof.Labels(serverLabel, s.String()), func(context.Context) { s.Start() })
}

// connect starts the clients.
func (f *farm) connect() {
	for range f.clients {
		f.mounts = append(f.mounts, f.NewClient(f.t, clientConfig))
	}
}

// each calls fn for all clients in parallel. Their starts are spread over a second.
func (f *farm) each(fn func(ctx context.Context, i int, c *client.Client) error) {
	var all sync.WaitGroup
	for i, c := range f.mounts {
		all.Go(func() {
			time.Sleep(time.Second * time.Duration(i) / time.Duration(len(f.mounts)))
			ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
			defer cancel()
			if err := fn(ctx, i, c.Client); err != nil {
				f.t.Errorf("client %d: %v", i, err)
			}
		})
	}
	if all.Wait(); f.t.Failed() {
		f.t.FailNow()
	}
}

func (f *farm) mkdir(c *client.Client, name string) cfs.Ino {
	f.t.Helper()
	a, err := c.Create(f.t.Context(), cfs.Cred{}, cfs.RootIno, name, cfs.ModeDir|0o755, 0, "", true)
	f.must(err)
	return a.Ino
}

// resolve makes the calls of a kernel that walks a path. The name need not exist.
func resolve(ctx context.Context, c *client.Client, dir cfs.Ino, name string) (cfs.Attr, error) {
	if _, err := c.GetAttr(ctx, dir); err != nil {
		return cfs.Attr{}, err
	}
	a, err := c.Lookup(ctx, dir, name)
	if errors.Is(err, cfs.NotFound) {
		err = nil
	}
	return a, err
}

func remove(ctx context.Context, c *client.Client, dir cfs.Ino, name string) error {
	if _, err := resolve(ctx, c, dir, name); err != nil {
		return err
	}
	return c.Unlink(ctx, cfs.Cred{}, dir, name)
}

// put writes and syncs a new file.
func put(ctx context.Context, c *client.Client, dir cfs.Ino, name string, bytes int) error {
	if _, err := resolve(ctx, c, dir, name); err != nil {
		return err
	}
	a, err := c.Create(ctx, cfs.Cred{}, dir, name, cfs.ModeRegular|0o644, 0, "", true)
	if err != nil {
		return err
	}
	file := c.OpenNew(a, os.O_WRONLY)
	if _, err = file.Write(ctx, make([]byte, bytes), 0); err == nil {
		err = file.Sync(ctx)
	}
	if err != nil {
		return err
	}
	return file.Close(ctx)
}
