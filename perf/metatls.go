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
	"github.com/claudefs/claudefs/wire/wirepb"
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
	set, err := newVoters(b.cfg.Cfs, filepath.Join(b.dir, "tls"), 1)
	if err != nil {
		return nil, err
	}
	set.tls = true
	b.secure = &metaBench{cfg: b.cfg, rep: b.rep, cluster: set, tracer: b.tracer}
	if err := set.startAll(ctx); err != nil {
		return nil, err
	}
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

// enrol gets a certificate for clients from server 1, and is how they connect with it.
func (v *voterSet) enrol(ctx context.Context, dir string) (*wire.TLS, error) {
	reply := new(wirepb.AdminReply)
	err := poll(ctx, "make a token", stateTimeout, func() (bool, error) { // the cluster may just be founding its authority
		err := question(ctx, v.askAddr(0), func(ctx context.Context, conn *wire.Conn) error {
			req := &wirepb.Admin{Verb: uint32(wire.VerbTokenCreate), Role: uint32(cfs.RoleClient), TtlMs: uint64(time.Minute.Milliseconds())}
			_, err := conn.Call(ctx, wire.OpAdmin, req, nil, reply, nil)
			return err
		})
		return err == nil, err
	})
	if err != nil {
		return nil, err
	}
	store, err := pki.OpenStore(dir)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	if err := client.Identify(ctx, client.Enrolment{Store: store, Servers: v.addrs, Token: reply.Token, Name: "cfs-perf"}); err != nil {
		return nil, err
	}
	return client.Secured(store, time.Now), nil
}
