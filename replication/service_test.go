package replication_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/node"
	"github.com/claudefs/claudefs/replication/conduit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	secret  = "0123456789abcdef0123456789abcdef"
	timeout = 2 * time.Minute
)

// site is a single-node cluster in this process.
type site struct {
	*admin.Client
	t       *testing.T
	cfg     node.Config
	cluster *testcluster.Cluster
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startSite(t *testing.T, w *simhost.World, name, target string) *site {
	c := testcluster.New(t, testcluster.Options{World: w, Name: name, Devices: 1, Configure: func(cfg *node.Config) {
		cfg.SiteName, cfg.ReplicationTarget = name, target
	}})
	return &site{Client: c.Admin, t: t, cfg: c.Servers[0].Config, cluster: c}
}

func startConduit(t *testing.T, w *simhost.World) *conduit.Conduit {
	m := w.NewMachine()
	c, err := conduit.Start(conduit.Config{Secret: secret, Bind: m.IP, Network: m.Network(), Sites: [2]conduit.Site{{Name: "east"}, {Name: "west"}}})
	check(t, err)
	t.Cleanup(c.Close)
	return c
}

func (s *site) restart() {
	server := s.cluster.Servers[0]
	check(s.t, server.Stop())
	server.Start()
	_, err := server.Node(s.t.Context())
	check(s.t, err)
}

func (s *site) invite() string {
	conduitToken, err := conduit.Token(secret, s.cfg.SiteName)
	check(s.t, err)
	p, err := s.Pair(s.t.Context(), admin.PairOptions{ConduitToken: conduitToken})
	check(s.t, err)
	return p.Token
}

// pairAt joins the site that made the token. The request names the conduit, as it does if only a
// follower has --replication-target.
func (s *site) pairAt(target, token string) {
	conduitToken, err := conduit.Token(secret, s.cfg.SiteName)
	check(s.t, err)
	pool := wire.NewPool(wire.DialConfig{Hello: wire.Identity{Name: "test"}, Network: s.cluster.AdminHost.Network()}, 1)
	defer pool.Close()
	req := &wirepb.Replication{Action: wirepb.Replication_PAIR, Site: s.cfg.SiteName, Target: target, ConduitToken: conduitToken, Token: token}
	_, err = pool.Call(s.t.Context(), s.cfg.Listen, wire.OpReplication, req, nil, &wirepb.ReplicationReply{}, nil)
	check(s.t, err)
}

func (s *site) drain() {
	s.t.Helper()
	_, err := s.WaitForReplication(s.t.Context(), timeout, nil)
	check(s.t, err)
}

func (s *site) dial() rootDir { return rootDir{s.cluster.NewClient(s.t, client.Config{})} }

// rootDir accesses the root directory by name.
type rootDir struct{ *testcluster.Client }

func (r rootDir) mkdir(ctx context.Context, name string) error {
	_, err := r.Create(ctx, cfs.Cred{}, cfs.RootIno, name, cfs.ModeDir|0o755, 0, "", true)
	return err
}

func (r rootDir) writeFile(ctx context.Context, name string, data []byte) error {
	a, err := r.Create(ctx, cfs.Cred{}, cfs.RootIno, name, cfs.ModeRegular|0o644, 0, "", true)
	if err != nil {
		return err
	}
	f, err := r.Open(ctx, a.Ino, os.O_WRONLY)
	if err != nil {
		return err
	}
	_, err = f.Write(ctx, data, 0)
	return errors.Join(err, f.Close(ctx))
}

func (r rootDir) readFile(ctx context.Context, name string) ([]byte, error) {
	a, err := r.Lookup(ctx, cfs.RootIno, name)
	if err != nil {
		return nil, err
	}
	f, err := r.Open(ctx, a.Ino, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	data := make([]byte, a.Size)
	n, err := f.Read(ctx, data, 0)
	return data[:n], errors.Join(err, f.Close(ctx))
}

// content is stored inline for an even i, and in stripes otherwise.
func content(site string, i int) []byte { return bytes.Repeat([]byte(site), 1+i%2<<15) }

// work writes files while it runs each kind of command.
func (s *site) work(workers *sync.WaitGroup, files int) {
	ctx, fs := s.t.Context(), s.dial()
	report := func(_ any, err error) {
		if err != nil {
			s.t.Errorf("%s: %v", s.cfg.SiteName, err)
		}
	}
	workers.Go(func() {
		for i := range files {
			report(nil, fs.writeFile(ctx, fmt.Sprint(s.cfg.SiteName, i), content(s.cfg.SiteName, i)))
			report(nil, fs.mkdir(ctx, fmt.Sprint("dir-", s.cfg.SiteName, i)))
		}
		report(nil, fs.Close(context.Background()))
	})
	workers.Go(func() {
		for i := range uint64(3) {
			report(s.PauseReplication(ctx))
			report(s.SetReplication(ctx, admin.ReplicationSettings{Bandwidth: new(i << 30)}))
			report(s.ResumeReplication(ctx, false))
		}
	})
	workers.Go(func() {
		for range 3 {
			report(s.WaitForReplication(ctx, timeout, nil))
			report(s.ReplicationConflicts(ctx))
			report(s.Traces(ctx, admin.TraceFilter{Kind: admin.TraceReplication}))
		}
	})
}

// TestConcurrentUse runs the service's goroutines under the race detector. The bubble checks that
// they all end.
func TestConcurrentUse(t *testing.T) { simhost.Run(t, 1, testConcurrentUse) }

func testConcurrentUse(t *testing.T, w *simhost.World) {
	const files = 8
	c := startConduit(t, w)
	east, west := startSite(t, w, "east", c.Addr("east")), startSite(t, w, "west", "")
	token := east.invite()
	if _, err := west.Pair(t.Context(), admin.PairOptions{Token: token}); err == nil || !strings.Contains(err.Error(), "no conduit") {
		t.Fatalf("pairing without a target: %v", err)
	}
	west.pairAt(c.Addr("west"), token)
	west.drain()

	// The conduit moves while the streams wait for it.
	other := startConduit(t, w)
	west.pairAt(other.Addr("west"), token)
	fs := east.dial()
	check(t, fs.mkdir(t.Context(), "moved"))
	check(t, fs.Close(t.Context()))
	west.pairAt(c.Addr("west"), token)
	west.drain()

	var workers sync.WaitGroup
	defer workers.Wait()
	east.work(&workers, files)
	west.work(&workers, files)
	workers.Wait()
	west.restart()
	east.drain()

	for from, s := range map[string]*site{"west": east, "east": west} {
		fs := s.dial()
		for i := range files {
			if got, err := fs.readFile(t.Context(), fmt.Sprint(from, i)); err != nil || !bytes.Equal(got, content(from, i)) {
				t.Errorf("file %d of %s: got %d bytes, error %v", i, from, len(got), err)
			}
		}
		check(t, fs.Close(t.Context()))
	}
}
