package perf

import (
	"context"
	"path/filepath"
	"strconv"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

// tlsTurns are those of ShapeCreate, and the same of a cluster with certificates beside them.
func (b *metaBench) tlsTurns(ctx context.Context) ([]turn, error) {
	var turns []turn
	var err error
	if !b.cfg.has(ShapeCreate) {
		if turns, err = b.createTurns(ctx); err != nil {
			return nil, err
		}
	}
	set, err := startVoters(ctx, b.cfg.Cfs, filepath.Join(b.dir, "tls"), 1, true)
	if err != nil {
		return nil, err
	}
	b.secure = &metaBench{cfg: b.cfg, rep: b.rep, cluster: set, tracer: b.tracer}
	tls, err := set.enrol(ctx, filepath.Join(b.dir, "tls", "identity"))
	if err != nil {
		return nil, err
	}
	b.secure.users = users{servers: set.addrs, tls: tls}
	for _, n := range createClients() {
		all, err := b.secure.users.atLeast(ctx, n)
		if err != nil {
			return nil, err
		}
		plain, _ := b.rep.find(Labels{"op": "create", "depth": strconv.Itoa(n)})
		row := b.rep.row(Labels{"op": "create with TLS", "depth": strconv.Itoa(n)}, plain)
		row.compare = []Metric{IOPS, ServerCPU}
		turns = append(turns, turn{row, func(ctx context.Context) (Values, error) { return b.secure.createRound(ctx, all) }})
	}
	return turns, nil
}

// enrol obtains a client certificate, stores it in dir and returns the TLS settings that use it.
func (v *voterSet) enrol(ctx context.Context, dir string) (*wire.TLS, error) {
	token, err := v.Token(ctx, cfs.RoleClient, time.Minute)
	if err != nil {
		return nil, err
	}
	store, err := pki.OpenStore(dir)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	if err := client.Identify(ctx, client.Enrolment{Store: store, Servers: v.addrs, Token: token, Name: "cfs-perf"}); err != nil {
		return nil, err
	}
	return client.Secured(store, time.Now), nil
}
