package bench

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const linkRate = 4 << 20

// simulate runs body on three servers whose hardware is slow enough to be cheap to simulate.
func simulate(t *testing.T, body func(*testing.T, *testcluster.Cluster, Config)) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		c := testcluster.New(t, testcluster.Options{World: w, Servers: 3, TLS: true})
		for _, s := range c.Servers {
			t.Cleanup(w.Net.Narrow(s.Machine.IP, linkRate))
			for _, path := range s.Config.Devices {
				t.Cleanup(s.Machine.Stall(path, 50*time.Millisecond))
			}
		}
		status, err := c.Admin.Status(t.Context())
		posixcheck.Must(t, err)
		body(t, c, Config{Status: status, Client: c.AdminHost.ClientConfig(client.Config{}), Step: 3 * time.Second, Progress: func(string) {}})
	})
}

// run returns the result and the names of the parts that were not measured.
func run(t *testing.T, cfg Config) (result *Result, failed []string) {
	result, err := Run(t.Context(), cfg)
	posixcheck.Must(t, err)
	for _, r := range result.Rows {
		t.Logf("%+v", *r)
		if r.Error != "" || r.BytesPerSecond+r.LatencyNS == 0 {
			failed = append(failed, r.Name)
		}
	}
	return result, failed
}

func TestNamesSlowDriveAndSlowLink(t *testing.T) {
	testkit.Bulk(t)
	simulate(t, func(t *testing.T, c *testcluster.Cluster, cfg Config) {
		before := cfg.Status
		// An earlier backup must not retain the files.
		_, err := c.Admin.CreateBackup(t.Context(), c.AdminHost.Dir+"/backup", admin.BackupOptions{})
		posixcheck.Must(t, err)
		leader := c.Servers[before.Leader-1]
		result, failed := run(t, cfg)
		if len(result.Outliers)+len(failed) > 0 || result.Limit != "the network between the servers" {
			t.Errorf("equal hardware: outliers %q, failed %q, limit %q", result.Outliers, failed, result.Limit)
		}
		if read := result.Rows[len(result.Rows)-1]; read.BytesPerSecond > 3*linkRate {
			t.Error("the reads came from a cache")
		}

		// The leader's link is the one whose congestion could cause an election.
		defer c.Options.World.Net.Narrow(leader.Machine.IP, linkRate/4)()
		defer c.Servers[1].Machine.Stall(c.Servers[1].Config.Devices[1], 200*time.Millisecond)()
		result, failed = run(t, cfg)
		link := fmt.Sprint("link of node ", before.Leader)
		if !slices.Equal(result.Outliers, []string{"drive 2/1", link}) || len(failed) > 0 || result.Limit != link {
			t.Errorf("outliers %q, failed %q, limit %q", result.Outliers, failed, result.Limit)
		}

		time.Sleep(10 * time.Second)
		after, err := c.Admin.Status(t.Context())
		posixcheck.Must(t, err)
		if after.Term != before.Term || after.Space.RawLive+after.Backups.HeldBytes != 0 || after.Space.Inodes != before.Space.Inodes || after.Sessions != before.Sessions {
			t.Errorf("before: term %d, %d sessions, %+v\nafter: term %d, %d sessions, %+v",
				before.Term, before.Sessions, before.Space, after.Term, after.Sessions, after.Space)
		}
		if _, err := hostfs.Stat(leader.Config.DataDir + "/bench.tmp"); err == nil {
			t.Error("the synced file is left behind")
		}
	})
}

func TestRefusesOtherRolesAndSecondRun(t *testing.T) {
	simulate(t, func(t *testing.T, c *testcluster.Cluster, cfg Config) {
		for _, role := range []cfs.Role{cfs.RoleClient, cfs.RoleGateway, cfs.RoleMonitor} {
			host, err := c.Enrol(t.Context(), role)
			posixcheck.Must(t, err)
			other := cfg
			other.Client = host.ClientConfig(client.Config{})
			if _, err := Run(t.Context(), other); !errors.Is(err, cfs.Denied) {
				t.Errorf("%v: got %v, want a denial", role, err)
			}
		}
		go func() { _, _ = Run(t.Context(), cfg) }() // The end of the test cancels it.
		time.Sleep(time.Second)
		if _, err := Run(t.Context(), cfg); !errors.Is(err, cfs.Busy) {
			t.Errorf("a second run got %v, want Busy", err)
		}
	})
}

func TestReportsDeadServerAndHungDrive(t *testing.T) {
	simulate(t, func(t *testing.T, c *testcluster.Cluster, cfg Config) {
		c.Servers[2].CutPower()
		defer c.Servers[0].Machine.Stall(c.Servers[0].Config.Devices[0], time.Hour)()
		began := time.Now()
		result, failed := run(t, cfg)
		if len(failed) < 2 || failed[0] != "drive 1/0" || failed[1] != "node 3" || len(result.Outliers) > 0 || time.Since(began) > 2*time.Minute {
			t.Errorf("failed %q, outliers %q, after %v", failed, result.Outliers, time.Since(began))
		}
	})
}

func TestTellsSlowPathFromSlowLink(t *testing.T) {
	for _, n := range []int{3, 4, 7, 1001} {
		for want, slow := range map[string]func(from, to cfs.NodeID) bool{
			"link between nodes 1 and 2": func(from, to cfs.NodeID) bool { return from == 2 && to == 1 },
			"link of node 2":             func(from, _ cfs.NodeID) bool { return from == 2 },
		} {
			var nodes []admin.Node
			var streams []stream
			for i := range n {
				nodes = append(nodes, admin.Node{ID: cfs.NodeID(i + 1)})
				for _, offset := range offsets(n) {
					s := stream{cfs.NodeID((i+offset)%n + 1), cfs.NodeID(i + 1), outcome{BenchReply: &wirepb.BenchReply{BytesPerSecond: 25}}}
					if slow(s.from, s.to) {
						s.BytesPerSecond = 10
					}
					streams = append(streams, s)
				}
			}
			if got := judge(networkRows(nodes, streams)).Outliers; !slices.Equal(got, []string{want}) || len(offsets(n)) != min(n-1, 6) {
				t.Errorf("%d servers: got %q in %d rounds, want %q", n, got, len(offsets(n)), want)
			}
		}
	}
}

func TestJudgesSyncsAndNewDrives(t *testing.T) {
	rows := []*Row{
		{Kind: Sync, LatencyNS: 1e5}, {Kind: Sync, LatencyNS: 1e5}, {Kind: Sync, LatencyNS: 5e6, Name: "slow"},
		{Kind: Sync, LatencyNS: 9e6, Detail: nonVoter},
	}
	for range 3 {
		rows = append(rows, &Row{Kind: Drive, BytesPerSecond: 2}, &Row{Kind: Drive, BytesPerSecond: 7, Empty: true})
	}
	if r := judge(rows); !slices.Equal(r.Outliers, []string{"slow"}) || r.Limit != "" || len(r.Unjudged) != 3 {
		t.Errorf("with empty drives: %+v", r)
	}
	if r := judge(filter(rows, func(r *Row) bool { return !r.Empty })); r.Limit != "the drives" || r.LimitBytesPerSecond != 6 {
		t.Errorf("without them: %+v", r)
	}
}
