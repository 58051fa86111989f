package sim

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
)

const (
	// A crowd has crowdSize clients. Under overload, its gateway gets overloadOps operations a second
	// for overloadTime.
	crowdSize, overloadOps, overloadTime = 400, 40, 40 * time.Second
	// earlyRefusal is the time within which an overloaded gateway refuses a change.
	earlyRefusal = 6 * time.Second
)

// withGateway runs a scenario with the machine of a gateway, and a directory to export.
func withGateway(t *testing.T, dirName string, scenario func(r *run, g gateway)) {
	p := threeServers()
	p.TLS = true // A rate limit applies to a key.
	simulate(t, p, func(r *run) {
		r.sites[0].steady[0].mkdir(cfs.RootIno, dirName)
		time.Sleep(time.Second) // The gateway's key must be the newest.
		scenario(r, r.sites[0].newGateway())
	})
}

// limitGateway sets the rate limit of the gateway that has enrolled last.
func (s *site) limitGateway(limit admin.RateLimit) {
	s.succeeds(s.Admin.SetClientLimit(within(callTimeout), admin.ClientLimit{Key: s.newestKey(0), Limit: limit}))
	time.Sleep(2 * time.Second)
}

// crowd runs a function for each client at once, and returns the time that they take.
func crowd(client func(i int)) time.Duration {
	start := time.Now()
	var wg sync.WaitGroup
	for i := range crowdSize {
		wg.Go(func() { client(i) })
	}
	wg.Wait()
	return time.Since(start)
}

// wantUsefulWork has a crowd repeat a change at an overloaded gateway. At least want changes must
// succeed, and nearly all others must be refused early.
func (r *run) wantUsefulWork(want int64, change func(client, attempt int) error, isRefusal func(error) bool) {
	var succeeded, refused, late atomic.Int64
	var example sync.Once
	end := time.Now().Add(overloadTime)
	crowd(func(i int) {
		for attempt := 0; time.Now().Before(end); attempt++ {
			start, err := time.Now(), change(i, attempt)
			switch {
			case err != nil && isRefusal(err) && time.Since(start) <= earlyRefusal:
				refused.Add(1)
			case err != nil:
				late.Add(1)
				example.Do(func() { r.t.Logf("a change failed after %v: %v", time.Since(start), err) })
			case time.Now().Before(end):
				succeeded.Add(1)
				continue
			}
			time.Sleep(2 * time.Second)
		}
	})
	result := fmt.Sprintf("%d changes succeeded, %d were refused early, and %d failed otherwise", succeeded.Load(), refused.Load(), late.Load())
	r.t.Log(result)
	if succeeded.Load() < want || late.Load() > refused.Load()/20 {
		r.violated("%s; want %d successes", result, want)
	}
}

// overloadWatch is the log of a gateway that must never limit its changes.
type overloadWatch struct{ r *run }

func (w overloadWatch) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("the gateway is overloaded")) {
		w.r.violated("%s", line)
	}
	return len(line), nil
}

// forbidOverload applies to the gateways that start later.
func (r *run) forbidOverload() {
	r.world.Log = slog.New(slog.NewMultiHandler(r.world.Log.Handler(), slog.NewTextHandler(overloadWatch{r}, nil)))
}

// wantBurstsAdmitted has a crowd make a change on a slow link: at a cold start, during an election
// and after an outage. None may fail.
func (r *run) wantBurstsAdmitted(g gateway, change func(name string) error) {
	burst := func(when string) {
		crowd(func(client int) {
			if err := change(fmt.Sprint(when, "-", client)); err != nil {
				r.violated("%s: %v", when, err)
			}
		})
	}
	r.world.Net.SetPropagationDelay(g.machine.IP, 100*time.Millisecond)
	burst("start")

	leader, _ := r.sites[0].leader()
	leader.Kill()
	burst("election")
	leader.Start()
	r.sites[0].awaitHealthy()

	heal := r.world.Isolate(g.machine)
	if err := change("lost"); err == nil {
		r.violated("a change passed the cut")
	}
	heal()
	time.Sleep(10 * time.Second)
	burst("outage")
}

func TestNFSGatewayUnderOverload(t *testing.T) {
	withGateway(t, "nfs", func(r *run, machine gateway) {
		g := serveNFS(r, machine)
		var conns [crowdSize]*nfsStore
		var dirs [crowdSize]nfsclient.Handle
		crowd(func(i int) {
			conns[i] = g.dial()
			made, err := conns[i].Mkdir(within(callTimeout), g.dir, fmt.Sprint(i), nfsclient.Mode(0o755))
			r.must(err)
			dirs[i] = made.Handle
			r.t.Cleanup(func() { _ = conns[i].Close() })
		})
		r.sites[0].limitGateway(admin.RateLimit{Ops: overloadOps / 2}) // A MKDIR has few operations.
		r.wantUsefulWork(200, func(i, attempt int) error {
			return errorOf(conns[i].Mkdir(within(callTimeout), dirs[i], fmt.Sprint(attempt), nfsclient.Mode(0o755)))
		}, func(err error) bool { return errors.Is(err, nfsclient.ErrJukebox) })
	})
}

func TestNFSGatewayAdmitsBursts(t *testing.T) {
	withGateway(t, "nfs", func(r *run, machine gateway) {
		r.forbidOverload()
		g := serveNFS(r, machine)
		r.wantBurstsAdmitted(machine, func(name string) error {
			c := g.dial()
			defer c.Close()
			return errorOf(c.Mkdir(within(callTimeout), g.dir, name, nfsclient.Mode(0o755)))
		})
	})
}
