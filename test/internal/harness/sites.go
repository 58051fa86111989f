package harness

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
)

// ConflictMark is part of every conflict name.
const ConflictMark = ".cfs-conflict-"

// TwoSites is a test's view of two mounted sites.
type TwoSites struct {
	*cluster.Sites
	T          *testing.T
	DirA, DirB string // the same directory on the mounts of sites A and B
}

// SiteSpec returns the spec of a site with one device per node.
func SiteSpec(t *testing.T, dir string, nodes int) cluster.Spec {
	return cluster.Spec{
		Dir: dir, Binary: Binary(t), Nodes: nodes, Devices: 1, DeviceSizeBytes: 4 << 30,
		StartTimeout: testkit.Timeout, Logger: slog.New(slog.NewTextHandler(LogWriter{t}, nil)),
	}
}

// StartSites starts two sites that are neither paired nor mounted.
func StartSites(t *testing.T, nodesA, nodesB int) *TwoSites {
	t.Helper()
	testkit.Build(t, "cfs-conduit")
	dir := filepath.Join(TempDir(t), "c")
	return StartSitesWith(t, SiteSpec(t, dir, nodesA), SiteSpec(t, dir, nodesB))
}

// StartSitesWith is like StartSites for the given specs. cfs-conduit must be beside b.Binary.
func StartSitesWith(t *testing.T, a, b cluster.Spec) *TwoSites {
	t.Helper()
	sites, err := cluster.StartSites(t.Context(), cluster.SitesSpec{A: a, B: b, Proxies: true})
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			LogSites(t, sites)
		}
		must(t, sites.Destroy())
	})
	return &TwoSites{Sites: sites, T: t}
}

// LogSites logs the last lines of the conduit and of every server.
func LogSites(t *testing.T, s *cluster.Sites) {
	t.Logf("conduit:\n%s", cluster.Tail(s.Conduit.LogPath(), 10))
	for _, site := range []string{cluster.SiteA, cluster.SiteB} {
		c := s.Site(site)
		for n := 1; n <= c.Nodes(); n++ {
			t.Logf("%s, node %d (running: %v):\n%s", site, n, c.Alive(n), cluster.Tail(c.LogPath(n), 15))
		}
	}
}

// ReplicationStatus is the part of "cfs admin replication status --json" that tests use.
type ReplicationStatus struct {
	State     string
	Conflicts map[string]int
	Incoming  struct {
		Position, Syncs int
		Sync            *struct{ Done, Total int }
	}
}

// MountA mounts site A. A site must have no mount while it joins.
func (s *TwoSites) MountA() { s.DirA = Mount(s.T, s.A, "mnt").Point }

// MountB mounts site B, with the other transport.
func (s *TwoSites) MountB() { s.DirB = Mount(s.T, s.B, "mnt", PreferURing()).Point }

// MustDrain waits until each site has the other's changes, including those that mounts still
// buffer.
func (s *TwoSites) MustDrain() {
	s.T.Helper()
	must(s.T, s.Drain(s.T.Context(), testkit.Timeout))
}

// CrashConduit kills and restarts the conduit.
func (s *TwoSites) CrashConduit() {
	s.T.Helper()
	s.Conduit.Kill()
	must(s.T, s.Conduit.Start(s.T.Context()))
}

// InterruptTransfer causes each fault in the middle of a transfer to site B. It limits the
// bandwidth, and holds the link during a fault, so that the data of WriteBacklog outlasts them all.
func (s *TwoSites) InterruptTransfer(start func(), faults ...func()) {
	s.T.Helper()
	s.ReplicationCommand(s.A, "set", "--bandwidth", "2MiB")
	start()
	link := s.Conduit.Proxy(cluster.SiteB)
	defer link.Heal()
	for _, fault := range faults {
		s.awaitBytesToB(512 << 10)
		link.Cut()
		fault()
		link.Drop()
		link.Heal()
	}
	s.ReplicationCommand(s.A, "set", "--bandwidth", "0")
}

// Run runs a subtest in a new directory. The sites must have converged there when it ends.
func (s *TwoSites) Run(name string, test func(*testing.T, *TwoSites)) {
	s.T.Run(name, func(t *testing.T) {
		sub := &TwoSites{Sites: s.Sites, T: t, DirA: filepath.Join(s.DirA, name), DirB: filepath.Join(s.DirB, name)}
		must(t, errors.Join(os.Mkdir(sub.DirA, 0o755), SyncPath(s.DirA)))
		must(t, s.Drain(t.Context(), testkit.Timeout))
		test(t, sub)
		sub.Converge()
	})
}

// ReplicationCommand runs a subcommand of "cfs admin replication".
func (s *TwoSites) ReplicationCommand(c *cluster.Cluster, args ...string) string {
	s.T.Helper()
	out, err := c.Admin(s.T.Context(), append([]string{"replication"}, args...)...)
	must(s.T, err)
	return out
}

// Status returns the replication status of a site.
func (s *TwoSites) Status(c *cluster.Cluster) (status ReplicationStatus) {
	s.T.Helper()
	must(s.T, c.AdminJSON(s.T.Context(), &status, "replication", "status"))
	return status
}

// OnBoth runs a subcommand of "cfs admin replication" on each site.
func (s *TwoSites) OnBoth(args ...string) {
	s.T.Helper()
	s.ReplicationCommand(s.A, args...)
	s.ReplicationCommand(s.B, args...)
}

// WhilePaused runs work, and commits it, while no change can reach the other site.
func (s *TwoSites) WhilePaused(work func()) {
	s.T.Helper()
	s.OnBoth("pause")
	defer s.OnBoth("resume")
	work()
	CommitTree(s.T, s.DirA)
	CommitTree(s.T, s.DirB)
}

// Converge drains both directions, and requires the trees to be equal at once.
func (s *TwoSites) Converge() {
	s.T.Helper()
	s.MustDrain()
	if diff := DiffTrees(ReplicatedState(s.T, s.DirA), ReplicatedState(s.T, s.DirB)); diff != "" {
		s.T.Fatalf("the sites differ after draining:\n%s", diff)
	}
}

// WantNoConflicts checks that a tree has no conflict name.
func (s *TwoSites) WantNoConflicts() {
	s.T.Helper()
	for path := range ReplicatedState(s.T, s.DirA) {
		if strings.Contains(path, ConflictMark) {
			s.T.Errorf("%s exists, although nothing was written concurrently", path)
		}
	}
}

// CrashLeader kills and restarts the leader of a site.
func (s *TwoSites) CrashLeader(c *cluster.Cluster) {
	s.T.Helper()
	leader, err := c.WaitLeader(s.T.Context())
	must(s.T, err)
	must(s.T, c.Crash(s.T.Context(), leader, 0))
}

// BytesToB returns the bytes that the conduit has sent to site B.
func (s *TwoSites) BytesToB() int64 {
	_, n := s.Conduit.Proxy(cluster.SiteB).Forwarded()
	return n
}

// awaitBytesToB waits until site B has received n more bytes.
func (s *TwoSites) awaitBytesToB(n int64) {
	s.T.Helper()
	goal := s.BytesToB() + n
	testkit.Eventually(s.T, fmt.Sprintf("site B receives %d bytes", n), func() bool { return s.BytesToB() >= goal })
}
