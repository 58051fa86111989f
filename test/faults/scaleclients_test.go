package faults

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/wire/wirepb"
)

var scaleClientsFlag = flag.Int("scale.clients", 0, "run TestScaleClients with this many clients")

const (
	// fleetFiles is the number of files on which every client holds leases.
	fleetFiles = 16
	// fleetFileBytes is too large for an inline extent, so that clients connect to the devices.
	fleetFileBytes = 32 << 10
	// fleetWorkers is the number of clients that are active at a time.
	fleetWorkers = 64
)

// fleet is many library clients of one TLS cluster, in this process.
type fleet struct {
	t        *testing.T
	c        *cluster.Cluster
	cfg      client.Config
	clients  []*client.Client
	sessions []cfs.SessionID
	files    []cfs.Ino
	mode     uint32    // of the files
	dirs     []cfs.Ino // one for each client
}

// newFleet starts a cluster, and creates the shared files.
func newFleet(t *testing.T, serverArgs ...string) *fleet {
	c := harness.Start(t, func(s *cluster.Spec) { s.TLS, s.Devices, s.ServerArgs = true, 1, serverArgs })
	dir := filepath.Join(t.TempDir(), "identity")
	must(t, c.Enrol(t.Context(), cfs.RoleClient, dir))
	store, err := pki.OpenStore(dir)
	must(t, err)
	f := &fleet{t: t, c: c, mode: 0o600, cfg: client.Config{
		Servers: c.Addrs(), ClusterID: c.ClusterID(), TLS: identity.TLS(store), NoAtime: true, Logger: slog.New(slog.DiscardHandler),
	}}
	writer, err := client.New(t.Context(), f.cfg)
	must(t, err)
	for i := range fleetFiles {
		f.files = append(f.files, f.write(t.Context(), writer, fmt.Sprint("shared-", i), posixcheck.Content(1, fleetFileBytes)))
	}
	must(t, writer.Close(t.Context()))
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testkit.Timeout)
		defer cancel()
		if err := f.tryEach(ctx, func(ctx context.Context, i int) error {
			if f.clients[i] == nil {
				return nil
			}
			return f.clients[i].Close(ctx)
		}); err != nil {
			t.Error(err)
		}
	})
	return f
}

func (f *fleet) write(ctx context.Context, c *client.Client, name string, data []byte) cfs.Ino {
	a, err := c.Create(ctx, cfs.Cred{}, cfs.RootIno, name, cfs.ModeRegular|f.mode, 0, "", true)
	must(f.t, err)
	file, err := c.Open(ctx, a.Ino, os.O_WRONLY)
	must(f.t, err)
	_, err = file.Write(ctx, data, 0)
	must(f.t, errors.Join(err, file.Sync(ctx), file.Close(ctx)))
	return a.Ino
}

func (f *fleet) tryEach(ctx context.Context, do func(ctx context.Context, i int) error) error {
	var g errgroup.Group
	g.SetLimit(fleetWorkers)
	for i := range f.clients {
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, testkit.Timeout)
			defer cancel()
			if err := do(ctx, i); err != nil {
				return fmt.Errorf("client %d: %w", i, err)
			}
			return nil
		})
	}
	return g.Wait()
}

// each calls do for every client, and logs the time that this took.
func (f *fleet) each(what string, do func(ctx context.Context, i int) error) {
	f.t.Helper()
	began := time.Now()
	if err := f.tryEach(f.t.Context(), do); err != nil {
		f.t.Fatalf("%s: %v", what, err)
	}
	f.t.Logf("%s: %v", what, time.Since(began).Round(time.Millisecond))
}

// connect starts n clients. Each takes a lock, which it would lose with its session.
func (f *fleet) connect(n int) {
	f.clients, f.sessions = make([]*client.Client, n), make([]cfs.SessionID, n)
	f.each("connect and lock", func(ctx context.Context, i int) error {
		cfg := f.cfg
		cfg.Name = fmt.Sprint("client ", i)
		c, err := client.New(ctx, cfg)
		if err != nil {
			return err
		}
		f.clients[i], f.sessions[i] = c, c.Session()
		return c.SetLock(ctx, f.files[i%fleetFiles], f.lock(i, 1), false)
	})
}

func (f *fleet) lock(i int, owner uint64) cfs.Lock {
	return cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: owner, Start: uint64(2 * i), End: uint64(2*i + 1)}
}

// lease has every client check the mode of each file, until it holds a lease on it.
func (f *fleet) lease() {
	f.each("stat and lease", func(ctx context.Context, i int) error {
		c := f.clients[i]
		for _, ino := range f.files {
			for {
				a, err := c.GetAttr(ctx, ino)
				if err != nil || a.Mode != cfs.ModeRegular|f.mode {
					return errors.Join(err, fmt.Errorf("inode %d has mode %o, want %o", ino, a.Mode, f.mode))
				}
				if a, _ := c.LeasedAttr(ino); a.Ino == ino {
					break
				}
				if ctx.Err() != nil {
					return fmt.Errorf("got no lease on inode %d", ino)
				}
				time.Sleep(10 * time.Millisecond) // Leases begin with the session's next heartbeat.
			}
		}
		return nil
	})
}

// read has every client read a file from the devices.
func (f *fleet) read() {
	want := posixcheck.Content(1, fleetFileBytes)
	f.each("read", func(ctx context.Context, i int) error {
		file, err := f.clients[i].Open(ctx, f.files[i%fleetFiles], os.O_RDONLY)
		if err != nil {
			return err
		}
		got := make([]byte, fleetFileBytes)
		if _, err = file.Read(ctx, got, 0); err == nil && !bytes.Equal(got, want) {
			err = errors.New("wrong contents")
		}
		return errors.Join(err, file.Close(ctx))
	})
}

// chmod changes all files, which recalls every client's leases.
func (f *fleet) chmod(mode uint32) {
	for _, ino := range f.files {
		_, err := f.clients[0].SetAttr(f.t.Context(), cfs.Cred{}, ino, cfs.SetMode, cfs.Attr{Mode: mode})
		must(f.t, err)
	}
	f.mode = mode
}

// killLeader kills the leader and returns its number. It checks that all sessions, locks and caches
// are intact under the next one.
func (f *fleet) killLeader() int {
	t, killed := f.t, f.leader()
	must(t, f.c.Kill(killed))
	f.each("fail over and test the lock", func(ctx context.Context, i int) error {
		held, err := f.clients[i].GetLock(ctx, f.files[i%fleetFiles], f.lock(i, 2))
		if err == nil && held.Session != f.sessions[i] {
			err = fmt.Errorf("the lock of session %d is now %+v", f.sessions[i], held)
		}
		return err
	})
	f.chmod(0o640)
	f.lease()
	began := time.Now()
	f.chmod(0o644)
	t.Logf("one chmod that recalls %d leases: %v", len(f.clients)-1, (time.Since(began) / fleetFiles).Round(time.Millisecond))
	f.lease()
	return killed
}

// create has every client create count FIFOs in its own directory. Each is one Raft entry.
func (f *fleet) create(prefix string, count int) {
	f.each("create", func(ctx context.Context, i int) error {
		for k := range count {
			if _, err := f.clients[i].Create(ctx, cfs.Cred{}, f.dirs[i], fmt.Sprint(prefix, k), syscall.S_IFIFO|0o600, 0, "", true); err != nil {
				return err
			}
		}
		return nil
	})
}

// lookUp has every client look up the names that another client has created.
func (f *fleet) lookUp(prefix string, count int) {
	f.each("look up", func(ctx context.Context, i int) error {
		for k := range count {
			if _, err := f.clients[i].Lookup(ctx, f.dirs[(i+1)%len(f.dirs)], fmt.Sprint(prefix, k)); err != nil {
				return err
			}
		}
		return nil
	})
}

// reboot starts a killed voter after the leader has compacted its log, and checks that the voter
// catches up without a snapshot.
func (f *fleet) reboot(node int) {
	t, leader := f.t, f.leader()
	status := func(node int) *wirepb.StatusReply {
		s, err := f.c.Status(t.Context(), node)
		must(t, err)
		return s
	}
	left := status(leader).AppliedIndex
	for round := 0; status(leader).FirstIndex <= left; round++ {
		f.create(fmt.Sprint("missed-", round, "-"), 10)
	}
	end, began := status(leader).AppliedIndex, time.Now()
	must(t, f.c.Restart(t.Context(), node))
	for status(node).AppliedIndex < end {
		if time.Since(began) > testkit.Timeout {
			t.Fatalf("node %d did not reach index %d", node, end)
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Logf("restart a voter that missed %d entries: %v", end-left, time.Since(began).Round(time.Millisecond))
	if n := f.metric(node, "claudefs_raft_snapshots_total"); n != 0 {
		t.Errorf("the voter received %.0f snapshots", n)
	}
}

func (f *fleet) checkSessions() {
	f.each("check the sessions", func(ctx context.Context, i int) error {
		// A command fails or replaces the session if it has expired.
		err := f.clients[i].ReleaseOwner(ctx, f.files[i%fleetFiles], cfs.LockPosix, 1)
		if now := f.clients[i].Session(); err == nil && now != f.sessions[i] {
			err = fmt.Errorf("session %d was replaced by %d", f.sessions[i], now)
		}
		return err
	})
}

func (f *fleet) leader() int {
	ctx, cancel := context.WithTimeout(f.t.Context(), testkit.Timeout)
	defer cancel()
	leader, err := f.c.WaitLeader(ctx)
	must(f.t, err)
	return leader
}

func (f *fleet) metric(node int, name string) float64 {
	metrics, err := f.c.NodeMetrics(f.t.Context(), node)
	must(f.t, err)
	return metrics[name]
}

// leaderUsage is what the leader has used while a function ran.
type leaderUsage struct {
	residentBytes int // at the end
	cpu, elapsed  time.Duration
}

func (u leaderUsage) cores() float64 { return u.cpu.Seconds() / u.elapsed.Seconds() }

func (f *fleet) measure(run func()) leaderUsage {
	proc, err := procfs.NewProc(f.c.PID(f.leader()))
	must(f.t, err)
	before, err := proc.Stat()
	must(f.t, err)
	began := time.Now()
	run()
	after, err := proc.Stat()
	must(f.t, err)
	cpu := time.Duration((after.CPUTime() - before.CPUTime()) * float64(time.Second))
	return leaderUsage{after.ResidentMemory(), cpu, time.Since(began)}
}

// Clients fill the leader's connections. Servers and administrators still get in, and the clients
// survive a change of leader.
func TestClientsFillTheLeader(t *testing.T) {
	testkit.Long(t)
	harness.Parallel(t, harness.IdleShare)
	const clientConns, spare = 44, 8 // of 64
	f := newFleet(t, "--max-connections", "64", "--max-leases", "5000", "--restripe-rate", "0")
	f.connect(clientConns - spare)
	f.lease()

	leader := f.leader()
	extra := f.cfg
	extra.Servers = f.c.Addrs()[leader-1 : leader]
	var admitted []*client.Client
	var refusal error
	deadline := time.Now().Add(testkit.Timeout)
	for refusal == nil || !strings.Contains(refusal.Error(), "44 client connections of the server are in use") {
		if len(admitted) > clientConns || time.Now().After(deadline) {
			t.Fatalf("%d more clients were admitted; last error: %v", len(admitted), refusal)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		var c *client.Client
		if c, refusal = client.New(ctx, extra); refusal == nil {
			admitted = append(admitted, c)
		} else if cfs.KindOf(refusal) != cfs.Timeout {
			t.Fatal(refusal)
		}
		cancel()
	}
	t.Log(refusal)

	adminDir := filepath.Join(t.TempDir(), "admin")
	must(t, f.c.Enrol(t.Context(), cfs.RoleAdmin, adminDir))
	status := exec.CommandContext(t.Context(), harness.Binary(t), "admin", "token", "list", "--server", extra.Servers[0], "--identity-dir", adminDir)
	if out, err := status.CombinedOutput(); err != nil {
		t.Fatalf("cfs admin: %v\n%s", err, out)
	}
	var refused float64
	for node := 1; node <= 3; node++ {
		refused += f.metric(node, "claudefs_wire_refused_connections_total")
	}
	if leases := f.metric(leader, "claudefs_raft_lease_limit"); refused == 0 || leases != 5000 {
		t.Errorf("the metrics show %.0f refusals and a limit of %.0f leases", refused, leases)
	}
	follower := f.leader()%3 + 1
	must(t, f.c.Kill(follower))
	must(t, f.c.Restart(t.Context(), follower)) // It waits until the leader has heard from the node.
	for _, c := range admitted {
		must(t, c.Close(t.Context()))
	}

	f.killLeader()
	f.read() // needs more connections than there are, so idle ones are evicted
	f.checkSessions()
}

// TestScaleClients reports what a client costs the leader. "make scale-clients" runs it.
func TestScaleClients(t *testing.T) {
	n := *scaleClientsFlag
	if n == 0 {
		t.Skip("needs -scale.clients")
	}
	f := newFleet(t)
	// The wait exceeds the session timeout, and the time after which clients close idle connections.
	wait := func() { time.Sleep(32 * time.Second) }
	base := f.measure(func() { time.Sleep(5 * time.Second) })
	t.Logf("without clients, the leader uses %d MiB and %.2f cores", base.residentBytes>>20, base.cores())
	rest := func(when string) leaderUsage {
		u, leader := f.measure(wait), f.leader()
		sessions, leases := int(f.metric(leader, "claudefs_raft_sessions")), int(f.metric(leader, "claudefs_raft_leases"))
		conns := int(f.metric(leader, "claudefs_wire_accepted_connections"))
		t.Logf("%s: %d sessions, %d leases, %d connections; %d MiB and %.2f cores: %d KiB and %.0f µs/s for each client",
			when, sessions, leases, conns, u.residentBytes>>20, u.cores(),
			(u.residentBytes-base.residentBytes)/n>>10, (u.cores()-base.cores())/float64(n)*1e6)
		const otherConns = 32 // of the servers and this test
		if sessions < n || leases < n*fleetFiles || conns > n+otherConns {
			t.Errorf("want at least %d sessions and %d leases, and one connection for each client", n, n*fleetFiles)
		}
		return u
	}
	f.connect(n)
	f.read()
	f.lease()
	idle := rest("first leader")

	f.dirs = make([]cfs.Ino, n)
	f.each("mkdir", func(ctx context.Context, i int) error {
		a, err := f.clients[i].Create(ctx, cfs.Cred{}, cfs.RootIno, fmt.Sprint("dir-", i), cfs.ModeDir|0o755, 0, "", true)
		f.dirs[i] = a.Ino
		return err
	})
	const perClient = 20
	report := func(what string, u leaderUsage) {
		ops, cpu := float64(n*perClient), u.cpu.Seconds()-idle.cores()*u.elapsed.Seconds()
		t.Logf("%.0f %s a second, each %.0f µs of the leader's CPU; %d MiB", ops/u.elapsed.Seconds(), what, cpu/ops*1e6, u.residentBytes>>20)
	}
	report("creates", f.measure(func() { f.create("f", perClient) }))
	report("uncached lookups", f.measure(func() { f.lookUp("f", perClient) }))

	killed := f.killLeader()
	rest("second leader")
	f.reboot(killed)
	f.checkSessions()
}
