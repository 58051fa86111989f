package admincmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/node"
	"github.com/claudefs/claudefs/replication/conduit"
	"github.com/claudefs/claudefs/vfs"
)

const conduitSecret = "0123456789abcdef0123456789abcdef"

// site is a single-node cluster in this process, with at most one client.
type site struct {
	t       *testing.T
	server  *testcluster.Server
	cfg     *node.Config      // the server's
	host    *testcluster.Host // the client's
	client  *client.Client
	fs      *vfs.FS
	clockNS atomic.Int64 // added to the node's clock
}

func startConduit(t *testing.T) *conduit.Conduit {
	t.Helper()
	c, err := conduit.Start(conduit.Config{Secret: conduitSecret, Network: testNetwork, Bind: "127.0.0.1", Sites: [2]conduit.Site{{Name: "east"}, {Name: "west"}}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func startSite(t *testing.T, c *conduit.Conduit, name string) *site {
	s := &site{t: t}
	cluster := testcluster.New(t, testcluster.Options{World: testWorld, Name: name, Devices: 1, DeviceBytes: 256 << 20, Configure: func(cfg *node.Config) {
		cfg.Metrics, cfg.SiteName, cfg.ReplicationTarget = "0.0.0.0:0", name, c.Addr(name)
		cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("site", name)
		cfg.ClockJump = func() time.Duration { return time.Duration(s.clockNS.Load()) }
	}})
	s.host, s.server, s.cfg = cluster.AdminHost, cluster.Servers[0], &cluster.Servers[0].Config
	t.Cleanup(s.stop)
	return s
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("%s: %v", s.cfg.ClusterID, err)
	}
}

// node waits until the server serves.
func (s *site) node() *node.Node {
	n, err := s.server.Node(s.t.Context())
	s.check(err)
	return n
}

func (s *site) stop() {
	s.disconnect()
	s.check(s.server.Stop())
}

// admin runs "cfs admin", and fails unless it has the exit status and prints want.
func (s *site) admin(code int, want string, command string, more ...string) string {
	s.t.Helper()
	got, stdout, stderr := runAdmin(s.t, slices.Concat(strings.Fields(command), more, []string{"--server", s.cfg.Listen, "--tls", "off", "--timeout", "30s"})...)
	if out := stdout + stderr; got != code || !strings.Contains(out, want) || strings.Contains(out, "\x1b") {
		s.t.Fatalf("%s: %s: status %d, output %q; want status %d and %q", s.cfg.ClusterID, command, got, out, code, want)
	}
	return stdout
}

func adminJSON[T any](s *site, command string) (doc T) {
	s.t.Helper()
	s.check(json.Unmarshal([]byte(s.admin(0, "", command, "--json")), &doc))
	return doc
}

func (s *site) status() admin.ReplicationStatus {
	return adminJSON[admin.ReplicationStatus](s, "replication status")
}

func (s *site) awaitState(state admin.ReplicationState) {
	s.t.Helper()
	testkit.Eventually(s.t, fmt.Sprint(s.cfg.ClusterID, " is ", state), func() bool { return s.status().State == state },
		func() string { return fmt.Sprintf("%+v", s.status()) })
}

func (s *site) drain() {
	s.t.Helper()
	s.admin(0, "", "replication status --wait 50s")
}

func (s *site) conduitToken() string {
	token, err := conduit.Token(conduitSecret, s.cfg.ClusterID)
	s.check(err)
	return "--conduit-token=" + token
}

func (s *site) wantOwner(name string, uid, gid uint32) {
	s.t.Helper()
	if a := s.stat(name); a.UID != uid || a.GID != gid {
		s.t.Errorf("%s: %s belongs to %d:%d, want %d:%d", s.cfg.ClusterID, name, a.UID, a.GID, uid, gid)
	}
}

func (s *site) wantReadOnly() {
	s.t.Helper()
	if err := s.mkdir("/refused"); cfs.Errno(err) != syscall.EROFS {
		s.t.Fatalf("%s: mkdir returned %v, want EROFS", s.cfg.ClusterID, err)
	}
}

func (s *site) wantMetrics(lines ...string) {
	s.t.Helper()
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return testNetwork.Dial(ctx, addr) }
	web := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	resp, err := web.Get("http://" + s.node().MetricsAddr() + "/metrics")
	s.check(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	s.check(err)
	for _, line := range lines {
		if !bytes.Contains(body, []byte("\nclaudefs_replication_"+line)) {
			s.t.Errorf("%s: no metric %s", s.cfg.ClusterID, line)
		}
	}
}

func textFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestReplication takes two sites through their life.
func TestReplication(t *testing.T) { inBubble(t, testReplication) }

func testReplication(t *testing.T) {
	c := startConduit(t)
	east, west := startSite(t, c, "east"), startSite(t, c, "west")
	idMap := "--id-map=" + textFile(t, "sites east west\nuid 1000 2000\ngid 100-199 5100-5199\n")
	for _, step := range []func(east, west *site){
		func(east, west *site) { pairSites(east, west, idMap) },
		promoteAndDemote, pauseAndConflict, traceChanges, limitBandwidth, overflowWithConflicts, switchPolicies, clockAlarm,
	} {
		step(east, west)
	}

	west.admin(0, "warning: east is connected", "replication pair --replace")
	east.stop()
	west.awaitState(admin.ReplicationDisconnected)
	if p := adminJSON[admin.Pairing](west, "replication pair --replace"); p.Warning != "" {
		t.Errorf("the peer is down, but the warning is %q", p.Warning)
	}
	west.admin(0, "replication with east is disconnected", "status")
	west.admin(1, "if it is lost or already unpaired, pass --force", "replication unpair")
	west.write("/while-lost", "kept")
	token := west.admin(0, "cfsp1.", "replication pair --replace")
	west.admin(0, "paused", "replication pause")
	east = startSite(t, c, "east")
	east.admin(0, "paired with west", "replication pair", east.conduitToken(), "--token", token, idMap)
	east.admin(1, "the sync from west has not finished", "replication pair --replace")
	east.admin(0, "cfsp1.", "replication pair --replace --force")
	west.admin(0, "cfsp1.", "replication pair --replace") // The site with the data lacks nothing.
	west.admin(0, "", "replication resume")
	east.admin(1, "is writable", "replication pair --read-only --token", token)
	east.connect()
	east.drain()
	east.wantFile("/while-lost", "kept")
	east.wantOwner("/old/big", 1000, 150)

	west.admin(0, "unpaired", "replication unpair")
	west.wantFile("/while-lost", "kept")
	west.admin(1, "not paired", "replication status --wait 10s")
}

func pairSites(east, west *site, idMap string) {
	t := east.t
	east.connect()
	big := strings.Repeat("0123456789abcdef", 1<<16)
	east.check(east.mkdir("/old"))
	east.write("/old/big", big)
	east.write("/old/small", "small")
	east.setAttr("/old/big", cfs.SetUID|cfs.SetGID, cfs.Attr{UID: 1000, GID: 150})
	east.setAttr("/old/small", cfs.SetUID|cfs.SetGID, cfs.Attr{UID: 7, GID: 0})
	east.check(east.client.Flush(t.Context()))

	east.admin(0, "unpaired", "replication status")
	for _, command := range []string{"replication pause", "replication resume", "replication demote", "replication set --bandwidth 1MiB", "trace --filter replication"} {
		east.admin(1, "not paired", command)
	}
	for _, flag := range []string{"--token=", "--id-map="} {
		east.admin(2, "the value is empty", "replication pair", flag)
	}
	east.admin(2, "positive duration", "replication pair --ttl -1h")
	east.admin(2, "needs --replace", "replication pair --force")
	east.admin(2, "positive duration", "replication status --wait 0")
	east.admin(1, "no conduit token", "replication pair")
	east.admin(1, `the conduit token is for site "west"`, "replication pair", west.conduitToken())
	foreign, err := conduit.Token(strings.ToUpper(conduitSecret), "east")
	east.check(err)
	east.admin(1, "certificate", "replication pair --conduit-token", foreign)
	east.admin(2, "no such file", "replication pair --id-map", filepath.Join(t.TempDir(), "missing"))
	east.admin(1, "the file is empty", "replication pair", east.conduitToken(), "--id-map", textFile(t, ""))
	east.admin(1, "line 2: invalid ID", "replication pair", east.conduitToken(), "--id-map", textFile(t, "sites east west\nuid alice 1"))
	east.admin(1, `not for "east"`, "replication pair", east.conduitToken(), "--id-map", textFile(t, "sites north west"))

	backwards := west.admin(0, "cfsp1.", "replication pair", west.conduitToken())
	east.admin(1, "east has files", "replication pair", east.conduitToken(), "--token", backwards)
	west.admin(0, "unpaired", "replication unpair")

	token := east.admin(0, "cfsp1.", "replication pair", east.conduitToken(), idMap)
	east.admin(0, "--token TOKEN", "replication status")
	west.admin(1, "the ID maps differ", "replication pair --token", token)
	mount, err := client.New(t.Context(), west.node().ClientConfig())
	west.check(err)
	// Every mount asks for inode numbers when it connects.
	_, err = mount.Raw().Submit(t.Context(), []cfs.Op{{Kind: cfs.OpGrantInos, Dir: cfs.RootIno, Index: 1}})
	west.check(err)
	west.admin(1, "stop its mounts", "replication pair --read-only --token", token, idMap)
	west.check(mount.Close(t.Context()))
	west.awaitState(admin.ReplicationStreaming)
	for range 2 {
		west.admin(0, "paired with east", "replication pair --read-only --token", token, idMap)
	}
	east.admin(1, "--replace", "replication pair")
	east.admin(1, "cannot change its ID map", "replication pair --replace --id-map", textFile(t, "sites east west"))

	west.connect()
	west.drain()
	west.wantFile("/old/big", big)
	west.wantFile("/old/small", "small")
	west.wantOwner("/old/big", 2000, 5150)
	west.wantOwner("/old/small", 1<<30+7, 0)
	s := west.status()
	if s.State != admin.ReplicationStreaming || s.Incoming.Syncs != 1 || s.Incoming.TransferredBytes < uint64(len(big)) || !s.ReadOnly || s.Peer != "east" {
		t.Errorf("status after the initial sync: %+v", s)
	}
	east.admin(0, "streaming; to west: current; from west: current", "status")
}

func promoteAndDemote(east, west *site) {
	west.wantReadOnly()
	east.write("/last", "closed but not synced")
	east.admin(0, "east, read-only", "replication demote")
	east.wantReadOnly()
	east.admin(0, "both sites are read-only", "replication demote")
	east.drain()
	west.admin(0, "", "replication promote")
	west.wantFile("/last", "closed but not synced")
	east.admin(0, "", "replication promote")

	// A wait at either site covers the clients of both.
	for i := range 10 {
		east.write(fmt.Sprint("/e", i), "east")
		west.write(fmt.Sprint("/w", i), "west")
		[]*site{east, west}[i%2].drain()
		west.wantFile(fmt.Sprint("/e", i), "east")
		east.wantFile(fmt.Sprint("/w", i), "west")
	}
}

func pauseAndConflict(east, west *site) {
	const name = "/old/\x1b[2J"
	t := east.t
	east.write(name, "base")
	east.drain()
	east.admin(0, "paused", "replication pause")
	east.stop()
	east.cfg.SiteName, east.cfg.ReplicationTarget = "", "" // The data directory has them.
	east.server.Start()
	east.node()
	east.connect()
	west.awaitState(admin.ReplicationPaused)
	for _, s := range []*site{east, west} {
		s.write(name, s.cfg.ClusterID)
		s.check(s.client.Flush(t.Context()))
	}
	west.admin(1, `resume" on east`, "replication status --wait 200ms")
	east.wantFile(name, "east")
	west.wantFile(name, "west")
	if s := east.status(); !s.Paused || s.Outgoing.State != "behind" || s.Outgoing.LagBytes == 0 || s.Outgoing.LagNS <= 0 {
		t.Errorf("status during the pause: %+v", s)
	}

	east.admin(0, "", "replication resume")
	east.drain()
	for _, s := range []*site{east, west} {
		s.wantFile(name, "west")
		s.admin(0, `\x1b[2J`, "replication conflicts")
		s.admin(0, `\x1b[2J`, "trace --filter replication")
		s.admin(0, `"inode": "`, "replication conflicts --json")
		list := adminJSON[map[string][]admin.ReplicationConflict](s, "replication conflicts")["conflicts"]
		if len(list) != 1 || list[0].Kind != "content" || list[0].Path != name || list[0].Site != "east" {
			t.Fatalf("%s: conflicts %+v", s.cfg.ClusterID, list)
		}
		s.wantFile(list[0].Kept, "east")
		s.wantMetrics(`conflicts_total{kind="content"} 1`, `state{state="streaming"} 1`, "alarm 0", `lag_seconds{direction="incoming"}`)
	}
}

func traceChanges(east, west *site) {
	for from, s := range map[string]*site{"east": east, "west": west} {
		s.write("/traced-"+from, "x")
		s.drain()
	}
	for _, s := range []*site{east, west} {
		traces := adminJSON[admin.Traces](s, "trace --since 1h --filter replication")
		for _, from := range []string{"east", "west"} {
			at := slices.IndexFunc(traces.Operations, func(o admin.Trace) bool { return o.Change.Path == "/traced-"+from && o.Change.From == from })
			if at < 0 {
				s.t.Fatalf("%s: no trace of the change at %s in %s", s.cfg.ClusterID, from, s.admin(0, "", "trace --filter replication"))
			}
			s.admin(0, from+": send", "trace --id", traces.Operations[at].ID)
		}
		s.admin(0, "log index", "trace --filter replication --slowest 1")
	}
	east.setAttr("/old/small", cfs.SetMode, cfs.Attr{Mode: 0o600}) // Its record has no name.
	east.drain()
	east.admin(0, "/old/small, log index", "trace --filter replication")
}

func limitBandwidth(east, west *site) {
	east.admin(2, "nothing to change", "replication set")
	for _, flag := range []string{"--policies=", "--policies=both"} {
		east.admin(2, "want shared or separate", "replication set", flag)
	}
	for _, flag := range []string{"--bandwidth", "--journal-size", "--retained-data"} {
		east.admin(1, flag+": 4 B is too low", "replication set", flag, "4")
	}
	east.admin(1, "too high", "replication set --conflict-copies 4294967295")
	east.admin(0, "bandwidth 1.0 KiB/s", "replication set --bandwidth 1KiB")
	east.admin(0, "bandwidth 1.0 KiB/s, journal 64.0 MiB", "replication set --journal-size 64MiB --conflict-copies 3")
	content := strings.Repeat("slow", 1<<18) // 17 minutes at that rate
	east.write("/slow", content)
	east.check(east.client.Flush(east.t.Context()))
	west.write("/unlimited", content)
	east.admin(1, "to west: behind", "replication status --wait 300ms")
	east.admin(0, "bandwidth unlimited", "replication set --bandwidth 0")
	east.drain()
	west.wantFile("/slow", content)
	east.wantFile("/unlimited", content)
}

// overflowWithConflicts checks that a wait covers a resync and its repairs, and that the list of
// conflicts spans several replies.
func overflowWithConflicts(east, west *site) {
	const files = 260
	t, syncs := east.t, west.status().Incoming.Syncs
	east.check(east.mkdir("/both"))
	east.drain()
	west.admin(0, "", "replication pause")
	east.admin(0, "", "replication set --journal-size 4KiB")
	for _, s := range []*site{east, west} {
		for i := range files {
			s.write(fmt.Sprint("/both/", i), "")
		}
		s.check(s.client.Flush(t.Context()))
	}
	east.admin(0, "sync-pending", "replication set --journal-size 0")
	west.admin(0, "", "replication resume")
	west.drain()
	for _, s := range []*site{east, west} {
		entries := s.readDir("/both")
		paths := map[string]bool{}
		for _, c := range adminJSON[map[string][]admin.ReplicationConflict](s, "replication conflicts")["conflicts"] {
			if c.Kind == "name" {
				paths[c.Path] = true
			}
		}
		if len(entries) != 2*files || len(paths) != files {
			t.Errorf("%s: %d entries and conflicts of %d names, want %d and %d", s.cfg.ClusterID, len(entries), len(paths), 2*files, files)
		}
	}
	if got := west.status().Incoming.Syncs; got != syncs+1 {
		t.Errorf("%d syncs have ended, want %d", got, syncs+1)
	}
}

func switchPolicies(east, west *site) {
	east.admin(0, "shared", "replication status")
	east.admin(0, "separate", "replication set --policies separate")
	east.admin(0, "", "volume create /team --quota-bytes 4MiB")
	east.drain()
	west.admin(0, "quota of /team: none at west; 4.0 MiB at east", "replication status")
	west.admin(0, "set --policies shared", "replication status")
	west.admin(0, "shared", "replication set --policies shared")
	west.drain()
	west.admin(0, "4.0 MiB", "volume list")
}

func clockAlarm(east, west *site) {
	west.clockNS.Store(int64(time.Hour))
	west.write("/future", "x")
	west.check(west.client.Flush(west.t.Context()))
	for _, s := range []*site{east, west} {
		s.awaitState(admin.ReplicationClockAlarm)
		s.admin(0, "the clock of west is", "status")
		s.admin(0, `"state": "degraded"`, "status --json")
		s.wantMetrics("alarm 1")
	}
	east.admin(1, "--accept-clock", "replication resume")
	east.admin(1, "correct the clocks first", "replication resume --accept-clock")
	west.clockNS.Store(0) // The change still has its time.
	east.admin(1, "not converged", "replication status --wait 200ms")
	east.awaitState(admin.ReplicationClockAlarm)
	if _, err := east.fs.Resolve(east.t.Context(), cfs.Cred{}, "/future", 0); !errors.Is(err, cfs.NotFound) {
		east.t.Fatalf("a change from the future was applied: %v", err)
	}
	east.admin(0, "", "replication resume --accept-clock")
	east.drain()
	east.wantFile("/future", "x")
	east.admin(0, `"state": "healthy"`, "status --json")
}

func TestPolicyStatusText(t *testing.T) {
	const (
		quota = "quota of /team: 4.0 MiB at east; none at west"
		hint  = `"cfs admin replication set --policies shared" merges them; the narrower access wins`
	)
	for _, tc := range []struct {
		mode  admin.PolicyMode
		count uint64
		note  string
		want  []string
	}{
		{"", 0, "", []string{""}},
		{admin.PoliciesShared, 0, "", []string{"shared"}},
		{admin.PoliciesShared, 1, "", []string{"shared, 1 change pending", quota}},
		{admin.PoliciesSeparate, 0, "", []string{"separate, no differences"}},
		{admin.PoliciesSeparate, 0, "west is disconnected", []string{"separate", "west is disconnected"}},
		{admin.PoliciesSeparate, 3, "", []string{"separate, 3 differences", quota, "and 2 more", hint}},
	} {
		s := &admin.ReplicationStatus{Policies: tc.mode, PolicyDifferenceCount: tc.count, PolicyNote: tc.note}
		if tc.count > 0 {
			s.PolicyDifferences = []string{quota}
		}
		if got := append([]string{describePolicies(s)}, policyDetails(s)...); !slices.Equal(got, tc.want) {
			t.Errorf("got %q, want %q", got, tc.want)
		}
	}
}
