package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
)

// abandonments are the ways in which a gateway can learn that a client has gone elsewhere.
var abandonments = map[string]struct {
	outage  time.Duration
	hangsUp bool
}{
	"the client hangs up during a short outage": {5 * time.Second, true},
	"the close never arrives in a cut of 12 s":  {12 * time.Second, false},
	"the connection outlasts a long outage":     {40 * time.Second, false},
}

// withNFSGateways runs a scenario with two gateways, and files that the first has just written.
func withNFSGateways(t *testing.T, names []string, scenario func(r *run, first, second *nfsGateway, files map[string]nfsclient.Handle)) {
	simulate(t, threeServers(), func(r *run) {
		s := r.sites[0]
		s.steady[0].mkdir(cfs.RootIno, "nfs")
		first, second, files := serveNFS(r, s.newGateway()), serveNFS(r, s.newGateway()), map[string]nfsclient.Handle{}
		c := first.dial()
		defer c.Close()
		for _, name := range names {
			r.must(c.put(within(callTimeout), name, []byte("old"), r.rng))
			file, _, err := c.Lookup(within(callTimeout), c.dir, name)
			r.must(err)
			files[name] = file
		}
		scenario(r, first, second, files)
	})
}

func (g *nfsGateway) wantContent(name, want string) {
	if data, err := g.get(within(callTimeout), name); string(data) != want {
		g.run.violated("%s has %q (%v), want %q", name, data, err, want)
	}
}

func TestNFSGatewayDropsAbandonedRequests(t *testing.T) {
	for name, c := range abandonments {
		t.Run(name, func(t *testing.T) {
			names := []string{"written", "truncated", "removed", "source", "target"}
			withNFSGateways(t, names, func(r *run, cut, other *nfsGateway, files map[string]nfsclient.Handle) {
				time.Sleep(3 * time.Second) // The gateway closes the files.
				old, ctx := cut.dial(), within(settleTimeout)
				defer old.Close()
				for _, name := range names { // It can then start each change without the cluster.
					_, _, err := old.Lookup(ctx, old.dir, name)
					r.must(err)
				}
				time.AfterFunc(c.outage, r.world.Isolate(cut.machine))
				go old.Write(ctx, files["written"], []byte("bad"), 0, nfsclient.FileSync)
				go old.SetAttr(ctx, files["truncated"], nfsclient.SetAttr{Size: new(uint64)})
				go old.Remove(ctx, old.dir, "removed")
				go old.Rename(ctx, old.dir, "source", old.dir, "target")
				time.Sleep(time.Second)
				if c.hangsUp {
					r.must(old.Close())
				}

				next := other.dial()
				defer next.Close()
				for _, name := range names[:2] {
					r.must(next.write(ctx, files[name], []byte("new"), nfsclient.FileSync))
				}
				for _, name := range names[2:] {
					r.must(next.put(ctx, name, []byte("new"), r.rng))
				}
				time.Sleep(c.outage + 10*time.Second)
				for _, name := range names {
					cut.wantContent(name, "new")
				}
			})
		})
	}
}

func TestNFSGatewayWithoutClusterAsksForRetries(t *testing.T) {
	withNFSGateways(t, []string{"f"}, func(r *run, cut, other *nfsGateway, files map[string]nfsclient.Handle) {
		c, ctx, file := cut.dial(), within(settleTimeout), files["f"]
		defer c.Close()
		r.sites[0].replaceLeader()
		r.must(errors.Join(errorOf(c.GetAttr(ctx, file)), cut.server.Healthy()))

		unstable, err := c.Write(ctx, file, []byte("bad"), 0, nfsclient.Unstable)
		r.must(err)
		heal := r.world.Isolate(cut.machine)
		if _, err := c.Commit(ctx, file); !errors.Is(err, nfsclient.ErrJukebox) {
			r.violated("a COMMIT that waited for the cluster returned %v", err)
		}
		if _, err := c.Write(ctx, file, []byte("bad"), 0, nfsclient.Unstable); !errors.Is(err, nfsclient.ErrJukebox) {
			r.violated("a WRITE returned %v", err)
		}
		if err := c.Lock(ctx, nfsclient.Lock{Host: "host", File: file}); !errors.Is(err, nfsclient.LockGrace) {
			r.violated("a LOCK returned %v", err)
		}
		if cut.server.Healthy() == nil {
			r.violated("the gateway is healthy")
		}
		next := other.dial()
		defer next.Close()
		r.must(next.write(ctx, file, []byte("new"), nfsclient.FileSync))

		heal()
		time.Sleep(10 * time.Second)
		r.must(cut.server.Healthy())
		if err := errorOf(c.GetAttr(ctx, file)); err == nil || errors.Is(err, nfsclient.ErrJukebox) {
			r.violated("the old connection is open: %v", err)
		}
		cut.wantContent("f", "new")
		again := cut.dial()
		defer again.Close()
		if verifier, err := again.Commit(ctx, file); err != nil || verifier == unstable.Verifier {
			r.violated("COMMIT confirmed a dropped write, or returned %v", err)
		}
	})
}

// A hard mount retransmits after the gateway has closed its connection, and sees no error.
func TestNFSRetransmissionAfterOutageTakesEffectOnce(t *testing.T) {
	withNFSGateways(t, []string{"f"}, func(r *run, cut, _ *nfsGateway, _ map[string]nfsclient.Handle) {
		ctx := within(settleTimeout)
		calls := []func(*nfsclient.Client) error{
			func(c *nfsclient.Client) error { return errorOf(c.WithXID(1).Remove(ctx, cut.dir, "f")) },
			func(c *nfsclient.Client) error {
				return errorOf(c.WithXID(2).Mkdir(ctx, cut.dir, "d", nfsclient.Mode(0o755)))
			},
		}
		for _, call := range calls {
			old := cut.dial()
			time.Sleep(time.Second)
			_, _, _ = old.Lookup(ctx, cut.dir, "f") // It fills the cache.
			r.must(errorOf(old.GetAttr(ctx, cut.dir)))
			heal := r.world.Isolate(cut.machine)
			go call(old.Client)
			time.Sleep(time.Second)
			r.must(old.Close())
			time.Sleep(20 * time.Second)
			heal()
			time.Sleep(10 * time.Second)
			again := cut.dial()
			r.must(errors.Join(call(again.Client), again.Close()))
		}
	})
}
