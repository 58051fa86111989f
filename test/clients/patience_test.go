package clients

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/patience"
)

var (
	kernel = flag.String("patience.kernel", "", "kernel series, such as 6.1, whose NFS and CIFS clients TestPatience boots")
	python = flag.String("patience.python", "python3", "a Python that has boto3")
)

var must = posixcheck.Must

const (
	// top is the directory of all programs, which is also their bucket, export and share.
	top = "data"
	// usefulShare is the share of its capacity that an overloaded client keeps. It is lower than in
	// the simulator, because the emulated clients share the processors with the cluster.
	usefulShare = 0.5
)

func TestMain(m *testing.M) { harness.Main(m) }

// TestPatience runs in three processes and on a private network, like TestNFSLinuxClient.
func TestPatience(t *testing.T) {
	if *kernel == "" {
		t.Skip(`needs a virtual machine, Samba and boto3: run "make patience"`)
	}
	if os.Getenv(harness.StageEnv) == "guest" {
		runGuest(t)
	} else if !harness.InNamespaces(t) {
		runHost(t)
	}
}

// host runs the cluster, and a separate mount or gateway for each program.
type host struct {
	t       *testing.T
	cluster *cluster.Cluster
}

func runHost(t *testing.T) {
	harness.AddGuestTap(t)
	testkit.Build(t, "cfs-s3")
	c := harness.Start(t, func(s *cluster.Spec) { s.Devices, s.TLS = 1, true })
	h := host{t, c}
	setup, err := c.Mount(t.Context(), "setup")
	must(t, err)
	dir := filepath.Join(setup.Point, top)
	must(t, os.Mkdir(dir, 0o755))

	programs := slices.Concat([]*patience.Program{h.mount(), h.sdk(), h.boto3(), h.smbclient()}, h.bootGuest())
	patience.Populate(t,
		func(name string) error { return os.Mkdir(filepath.Join(dir, name), 0o755) },
		func(name string) error {
			return os.WriteFile(filepath.Join(dir, name), []byte(patience.Content), 0o644)
		},
		programs...)
	must(t, setup.Unmount(t.Context())) // No program may wait for its leases.

	patience.Disrupt(t, patience.Election, h.pauseLeader, programs...)
	patience.Disrupt(t, patience.Outage, h.pauseServers, programs...)
	h.limitSessions()
	patience.Saturate(t, usefulShare, programs...)
	patience.Check(t, programs...)
}

// pauseLeader causes a slower election than a kill, after which connections are refused.
func (h host) pauseLeader() {
	leader, err := h.cluster.WaitLeader(h.t.Context())
	must(h.t, err)
	must(h.t, h.cluster.Pause(leader))
	time.Sleep(10 * time.Second)
	must(h.t, h.cluster.Resume(leader))
}

func (h host) pauseServers() {
	for n := range h.cluster.Nodes() {
		must(h.t, h.cluster.Pause(n+1))
	}
	time.Sleep(patience.OutageTime)
	for n := range h.cluster.Nodes() {
		must(h.t, h.cluster.Resume(n+1))
	}
}

// limitSessions gives each mount and gateway its own rate limit.
func (h host) limitSessions() {
	var list struct{ Identities []admin.Identity }
	must(h.t, h.cluster.AdminJSON(h.t.Context(), &list, "identity", "list"))
	for _, id := range list.Identities {
		if id.Role == cfs.RoleClient.String() || id.Role == cfs.RoleGateway.String() {
			harness.Admin(h.t, h.cluster, "limit", "set", id.Key, "--limit-ops", strconv.Itoa(patience.LimitOps))
		}
	}
	time.Sleep(2 * time.Second) // The limits reach the clients with their next heartbeats.
}
