package sim

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/sim/simnet"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// roundTrip writes, syncs and reads back a file, and returns how long that took.
func roundTrip(t *testing.T, cl *testcluster.Client, size int) time.Duration {
	t.Helper()
	ctx, began := t.Context(), time.Now()
	data, got := bytes.Repeat([]byte(began.String()), size/len(began.String())), make([]byte, size)
	f, _, err := cl.Tmpfile(ctx, cfs.Cred{}, cfs.RootIno, 0o600, true, os.O_RDWR)
	posixcheck.Must(t, err)
	_, err = f.Write(ctx, data, 0)
	posixcheck.Must(t, err)
	posixcheck.Must(t, f.Sync(ctx))
	n, err := f.Read(ctx, got, 0)
	if err != nil || !bytes.Equal(got[:n], data) {
		t.Fatalf("read %d of %d bytes, or other ones: %v", n, len(data), err)
	}
	posixcheck.Must(t, f.Close(ctx))
	return time.Since(began)
}

func TestShardsUseAllNamedNetworks(t *testing.T) {
	testkit.Bulk(t)
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		c := testcluster.New(t, testcluster.Options{World: w, Servers: 3, TLS: true, Networks: true})
		cl := c.NewClient(t, client.Config{})
		ip := cl.Host.Machine.IP
		for network := range simnet.ExtraNetworks + 1 {
			defer w.Net.Narrow(simnet.AddrIn(ip, network), 8<<20)()
		}
		const size = 24 << 20
		both := roundTrip(t, cl, size)
		for network := 1; network <= simnet.ExtraNetworks; network++ {
			heal := make(chan func(), 1)
			time.AfterFunc(both/3, func() { heal <- w.Net.Unplug(ip, network) })
			cut, one := roundTrip(t, cl, size), roundTrip(t, cl, size)
			(<-heal)()
			time.Sleep(4 * time.Second)
			again := roundTrip(t, cl, size)
			t.Logf("both links %v, during the cut %v, one link %v, both again %v", both, cut, one, again)
			if one*10 < max(both, again)*17 || cut > one+2*time.Second {
				t.Errorf("network %d: want 1.7 times the rate with both links, and at most 2 s for the change", network)
			}
		}
		if bytes := w.Net.Carried(ip); bytes > 1<<20 {
			t.Errorf("the management network carried %d bytes", bytes)
		}
		// Without any named network, shards take the main address.
		defer w.Net.Unplug(ip, 1)()
		defer w.Net.Unplug(ip, 2)()
		roundTrip(t, cl, 1<<20)
	})
}

// Each link of the leader, of a follower and of a client fails in turn, at several phases of the
// heartbeats. No election starts, the map does not change, and the session goes on.
func TestOneFailedPathDisturbsNothing(t *testing.T) {
	testkit.Bulk(t)
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		c := testcluster.New(t, testcluster.Options{World: w, Servers: 3, TLS: true, Networks: true})
		cl := c.NewClient(t, client.Config{})
		roundTrip(t, cl, 1<<20)
		time.Sleep(5 * time.Second)
		status := func() *admin.Status {
			s, err := c.Admin.Status(t.Context())
			posixcheck.Must(t, err)
			return s
		}
		before, session := status(), cl.Session()
		leader, follower := c.Servers[before.Leader-1], c.Servers[before.Leader%3]
		for i, s := range []*testcluster.Server{leader, leader, leader, leader, follower, nil} {
			for network := range simnet.ExtraNetworks + 1 {
				if network > 0 && i > 0 && i < 4 {
					continue
				}
				ip := cl.Host.Machine.IP
				if s != nil {
					ip = s.Machine.IP
				}
				at := fmt.Sprint("without ", simnet.AddrIn(ip, network))
				time.Sleep(time.Duration(i) * 37 * time.Millisecond)
				heal := w.Net.Unplug(ip, network)
				// A heartbeat moves like this request, and has a second until the leases end.
				began := time.Now()
				_, err := cl.Create(t.Context(), cfs.Cred{}, cfs.RootIno, fmt.Sprint(i, network), cfs.ModeDir|0o755, 0, "", true)
				if took := time.Since(began); err != nil || took > 900*time.Millisecond {
					t.Errorf("%s: a request took %v: %v", at, took, err)
				}
				for end := time.Now().Add(12 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
					if took := roundTrip(t, cl, 256<<10); took > 3*time.Second {
						t.Errorf("%s: a file took %v", at, took)
					}
				}
				got := status()
				failed := ip
				if s == nil { // The client names the servers' addresses.
					failed = leader.Machine.IP
				}
				names := func(w string) bool { return strings.Contains(w, simnet.AddrIn(failed, network)+":") }
				if got.Health.State != admin.Healthy || !slices.ContainsFunc(got.Health.Warnings, names) {
					t.Errorf("%s: %s, %q, %q", at, got.Health.State, got.Health.Problems, got.Health.Warnings)
				}
				heal()
				time.Sleep(5 * time.Second)
				got = status()
				if got.Term != before.Term || got.MapVersion != before.MapVersion || cl.Session() != session || slices.Contains(got.Health.Failing, "path-down") {
					t.Fatalf("%s: term %d, map %d, %q; before: term %d, map %d", at, got.Term, got.MapVersion, got.Health.Warnings, before.Term, before.MapVersion)
				}
			}
		}
	})
}

// A server restarts while its main address is unplugged. It and a new client find the other paths.
func TestServerIsUpWithoutItsMainAddress(t *testing.T) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		c := testcluster.New(t, testcluster.Options{World: w, Servers: 3, TLS: true, Networks: true})
		time.Sleep(3 * time.Second)
		s := c.Servers[2]
		defer w.Net.Unplug(s.Machine.IP, 0)()
		s.Kill()
		time.Sleep(3 * time.Second)
		s.Start()
		_, err := c.Await(t.Context(), func(s *admin.Status) bool { return s.Health.State == admin.Healthy })
		posixcheck.Must(t, err)
		fast := simnet.AddrIn(s.Machine.IP, 1)
		defer w.Net.Narrow(fast, 1<<30)()
		cl := c.NewClient(t, client.Config{})
		for end := time.Now().Add(30 * time.Second); w.Net.Carried(fast) < 1<<20; time.Sleep(time.Second) {
			roundTrip(t, cl, 4<<20)
			if time.Now().After(end) {
				t.Fatal("the client sends the server no shards")
			}
		}
	})
}

func TestClientWithoutTheMainNetwork(t *testing.T) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		c := testcluster.New(t, testcluster.Options{World: w, Servers: 3, TLS: true, Networks: true})
		host, err := c.Enrol(t.Context(), cfs.RoleClient)
		posixcheck.Must(t, err)
		defer w.Net.Unplug(host.Machine.IP, 0)()
		cfg := host.ClientConfig(client.Config{})
		cfg.Servers = []string{simnet.AddrIn(c.Servers[2].Machine.IP, 1) + ":9400"}
		cl, err := client.New(t.Context(), cfg)
		posixcheck.Must(t, err)
		defer cl.Close(within(time.Minute))
		f, _, err := cl.Tmpfile(t.Context(), cfs.Cred{}, cfs.RootIno, 0o600, true, os.O_RDWR)
		posixcheck.Must(t, err)
		_, err = f.Write(t.Context(), make([]byte, 1<<20), 0)
		posixcheck.Must(t, err)
		began := time.Now()
		posixcheck.Must(t, f.Sync(within(10*time.Second)))
		t.Log("the first sync took", time.Since(began))
		posixcheck.Must(t, f.Close(t.Context()))
	})
}

func TestSlowNetworkCarriesFewShards(t *testing.T) {
	testkit.Bulk(t)
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		c := testcluster.New(t, testcluster.Options{World: w, Servers: 3, TLS: true, Networks: true})
		cl := c.NewClient(t, client.Config{})
		first, second := simnet.AddrIn(cl.Host.Machine.IP, 1), simnet.AddrIn(cl.Host.Machine.IP, 2)
		const size, fast = 24 << 20, 80 << 20
		// share returns the percentage of bytes that the second link carries once it has been timed.
		share := func(rate int64) int64 {
			defer w.Net.Narrow(first, fast)()
			defer w.Net.Narrow(second, rate)()
			for range 3 {
				time.Sleep(11 * time.Second)
				roundTrip(t, cl, size/4)
			}
			before1, before2 := w.Net.Carried(first), w.Net.Carried(second)
			took := roundTrip(t, cl, size)
			bytes1, bytes2 := w.Net.Carried(first)-before1, w.Net.Carried(second)-before2
			t.Logf("second link at %d MiB/s: %d and %d bytes in %v", rate>>20, bytes1, bytes2, took)
			return 100 * bytes2 / (bytes1 + bytes2)
		}
		if got := share(fast / 10); got > 12 {
			t.Errorf("a link with a tenth of the rate carried %d%% of the bytes, want at most 12%%", got)
		}
		if got := share(fast); got < 40 {
			t.Errorf("the link carried %d%% of the bytes after it became fast, want at least 40%%", got)
		}
	})
}
