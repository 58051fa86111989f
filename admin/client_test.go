package admin_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

func wantKind(t *testing.T, what string, err error, want cfs.Kind) {
	t.Helper()
	if cfs.KindOf(err) != want {
		t.Errorf("%s: got error %v, want kind %s", what, err, want.Name())
	}
}

// withCluster runs a test against a simulated server.
func withCluster(t *testing.T, test func(*testing.T, *testcluster.Cluster)) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		test(t, testcluster.New(t, testcluster.Options{World: w}))
	})
}

func TestDialErrors(t *testing.T) {
	absent := []string{"unix:" + filepath.Join(t.TempDir(), "absent")}
	for name, c := range map[string]struct {
		config admin.Config
		want   cfs.Kind
	}{
		"no servers":       {admin.Config{}, cfs.Usage},
		"invalid address":  {admin.Config{Servers: []string{"127.0.0.1:x"}}, cfs.Usage},
		"negative timeout": {admin.Config{Servers: absent, Timeout: -1}, cfs.Usage},
		"nothing listens":  {admin.Config{Servers: absent}, cfs.Unavailable},
	} {
		_, err := admin.Dial(t.Context(), c.config)
		wantKind(t, name, err, c.want)
	}
}

func TestClient(t *testing.T) { withCluster(t, testClient) }

func testClient(t *testing.T, cluster *testcluster.Cluster) {
	ctx, c := t.Context(), cluster.Admin

	// The leader's rejection is passed on without the request's name and address.
	_, err := c.RemoveVoter(ctx, 1, admin.Options{})
	if wantKind(t, "remove the last voter", err, cfs.Invalid); err != nil && strings.Contains(err.Error(), cluster.Addrs[0]) {
		t.Errorf("the error names the server: %v", err)
	}
	_, err = c.PauseJob(ctx, cfs.MakeDeviceID(1, 9))
	wantKind(t, "unknown device", err, cfs.NotFound)
	_, err = c.ResumeReclaim(ctx, cfs.MakeDeviceID(1, 0))
	wantKind(t, "reclaim that has not stopped", err, cfs.Invalid)

	added, err := c.AddDevice(ctx, 1, cluster.Servers[0].MustAddDevice(), admin.Options{Wait: true})
	if err != nil || added.Device != "1/2" || !added.Ended {
		t.Fatalf("added %+v, error %v", added, err)
	}
	scrub, err := c.Scrub(ctx, cfs.MakeDeviceID(1, 0), admin.Options{Wait: true})
	if err != nil || len(scrub.Devices) != 1 || scrub.Devices[0].Report.LastScrubNS == 0 {
		t.Errorf("scrub %+v, error %v", scrub, err)
	}
	wantKind(t, "set redundancy", c.SetRedundancy(ctx, "none"), cfs.KindOK)
	if r, err := c.Redundancy(ctx); err != nil || r.Minimum != "none" || r.Automatic {
		t.Errorf("redundancy %+v, error %v", r, err)
	}

	// A closed client fails at once instead of searching for a leader until its timeout.
	wantKind(t, "close", c.Close(), cfs.KindOK)
	_, err = c.Sessions(ctx)
	wantKind(t, "query after Close", err, cfs.Closed)
	_, err = collect(c.FollowJournal(ctx, admin.Position{}))
	wantKind(t, "journal after Close", err, cfs.Closed)
}

func TestBriefRequests(t *testing.T) {
	withCluster(t, func(t *testing.T, cluster *testcluster.Cluster) {
		admin.CheckBriefRequests(t, cluster.Admin)
		if addrs, err := cluster.Admin.ServerAddrs(t.Context()); err != nil || !slices.Equal(addrs, cluster.Addrs) {
			t.Errorf("addresses %v, error %v, want %v", addrs, err, cluster.Addrs)
		}
	})
}
