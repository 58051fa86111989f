package fsck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// shardPageSize is the number of shards in one page of a device's list.
	shardPageSize = 4096
	// The groups share rowBudget rows of the stripe table for one page each, within the given page
	// sizes. Each list holds two pages.
	rowBudget      = 256 << 10
	minRowPageSize = 32
	maxRowPageSize = 1024
	// maxStripeShards is the servers' limit on the shards of one stripe.
	maxStripeShards = 6
	// replicaCheckTimeout limits a request for a replica's check. An older server replies only when it
	// has read all of its tables.
	replicaCheckTimeout = time.Hour
)

// errTooManyFaults stops the merge at MaxFaults.
var errTooManyFaults = errors.New("too many faults")

// pass makes the requests of one pass over a cluster. It implements source.
type pass struct {
	conn    *conn.Conn
	checker *checker
	pages   chan struct{} // semaphore for the page requests in flight

	mu            sync.Mutex
	failedNodes   map[cfs.NodeID]bool
	failedDevices map[cfs.DeviceID]bool
}

// newPass finds out which servers respond, and records the damage that they already know of.
func newPass(ctx context.Context, c *conn.Conn, s *conn.State) *pass {
	p := &pass{conn: c, pages: make(chan struct{}, conn.MaxParallel), failedNodes: map[cfs.NodeID]bool{}, failedDevices: map[cfs.DeviceID]bool{}}
	k := &checker{source: p, settle: c.Config().SettleTime, reclaimHeld: s.Map.Settings.ReclaimHeld, report: Report{Complete: true, Notes: []string{}}}
	for _, v := range c.Inspect(ctx, s.Map.Nodes...) {
		if v.Err != nil {
			p.failedNodes[v.Node.ID] = true
			if text := fmt.Sprintf("node %d: %s", v.Node.ID, printable.Error(v.Err)); needed(s.Map, v.Node) {
				k.add(NotChecked, 1, text)
			} else {
				k.report.Notes = append(k.report.Notes, text+"; it is not a voter, and its devices are out")
			}
			continue
		}
		for _, d := range v.Reply.Devices {
			if known := s.Device(cfs.DeviceID(d.Id)); d.Unrepaired > 0 && known != nil && known.State != cfs.StateOut {
				k.add(Unrepaired, d.Unrepaired, fmt.Sprintf("%s on device %v", units.Count(d.Unrepaired, "shard"), known.ID))
			}
		}
	}
	p.checker, k.layout = k, newLayout(s.Map, p.responds)
	return p
}

// needed reports whether the cluster depends on a server's metadata replica or devices.
func needed(m *cfs.Map, n cfs.Node) bool {
	return n.Voter || slices.ContainsFunc(m.Devices, func(d cfs.Device) bool { return d.ID.Node() == n.ID && d.State != cfs.StateOut })
}

// responds reports whether no request to a device or its server has failed so far.
func (p *pass) responds(d cfs.DeviceID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.failedNodes[d.Node()] && !p.failedDevices[d]
}

// markFailed records that a device cannot be listed. It counts one fault for each device.
func (p *pass) markFailed(d cfs.DeviceID, err error) {
	p.mu.Lock()
	known := p.failedDevices[d]
	p.failedDevices[d] = true
	p.mu.Unlock()
	if !known {
		p.checker.add(NotChecked, 1, fmt.Sprintf("device %v: %s", d, printable.Error(err)))
	}
}

// run checks the stripes after the checkpoint, while the voters check their replicas.
func (p *pass) run(ctx context.Context, s *conn.State, from *checkpoint, progress func(admin.Progress)) (*Report, error) {
	ctx, cancel := context.WithCancel(ctx)
	var replicas sync.WaitGroup
	defer replicas.Wait()
	defer cancel()
	var results []*replicaResult
	request := &wirepb.Check{Id: from.Check, Detached: from.path != ""}
	for _, n := range s.Map.Nodes {
		if n.Voter && !p.failedNodes[n.ID] {
			r := &replicaResult{node: n}
			results = append(results, r)
			replicas.Go(func() { p.checkReplica(ctx, request, r) })
		}
	}
	from.restore(p.checker)
	if err := p.checkStripes(ctx, s, from, progress); errors.Is(err, errTooManyFaults) {
		p.checker.report.Complete = false
	} else if err != nil {
		return nil, err
	}
	progress(admin.Progress{Text: "waiting for the voters to check their metadata"})
	if replicas.Wait(); ctx.Err() != nil {
		return nil, cfs.ContextError(ctx, "")
	}
	for _, r := range results {
		p.checker.addReplica(r)
	}
	return p.checker.finish(), from.remove()
}

// checkStripes classifies every stripe after the checkpoint, and advances the checkpoint.
func (p *pass) checkStripes(ctx context.Context, s *conn.State, from *checkpoint, progress func(admin.Progress)) error {
	k, last, visited := p.checker, from.last(), 0
	err := p.mergeAll(ctx, s, last, "checking stripes", progress, func(o *observation) error {
		switch {
		case k.full():
			return errTooManyFaults
		case ctx.Err() != nil:
			return cfs.ContextError(ctx, "")
		}
		last, visited = o.stripe, visited+1
		if err := k.visit(ctx, o); err != nil || from.path == "" || visited%checkpointStripes != 0 {
			return err
		}
		if err := k.confirm(ctx); err != nil {
			return err
		}
		return from.save(k, last)
	})
	if err == nil {
		err = k.confirm(ctx)
	}
	if from.path != "" && len(k.suspects) == 0 {
		err = cmp.Or(err, from.save(k, last))
	}
	return err
}

// mergeAll merges the stripe table with the shard lists of all available devices. It starts after
// a stripe, or at the beginning if that is zero.
func (p *pass) mergeAll(ctx context.Context, s *conn.State, after cfs.StripeID, activity string, progress func(admin.Progress), visit func(*observation) error) error {
	ctx, cancel := context.WithCancel(ctx) // stops the lists
	defer cancel()
	k := p.checker
	status := admin.Progress{Text: activity, Done: k.report.Stripes}
	var lists []*list
	pageSize := uint32(min(max(rowBudget/max(len(s.Map.Groups), 1), minRowPageSize), maxRowPageSize))
	for _, g := range s.Map.Groups {
		status.Total += s.Usage[g.ID].Stripes
		lists = append(lists, startList(ctx, fmt.Sprintf("stripes of group %d", g.ID), p.limited(startAfter(after, p.rowPages(g.ID, pageSize))), nil))
	}
	for _, d := range s.Map.Devices {
		if !k.layout.listed[d.ID] {
			continue
		}
		k.report.Devices++
		lists = append(lists, startList(ctx, "shards of device "+d.ID.String(), p.limited(startAfter(after, p.shardPages(d.ID))), func(err error) {
			if ctx.Err() == nil {
				p.markFailed(d.ID, err)
			}
			k.layout.listed[d.ID] = false
		}))
	}
	return merge(lists, func(o *observation) error {
		status.Done += uint64(len(o.rows))
		progress(status)
		return visit(o)
	})
}

// startAfter makes a list begin after all items of a stripe, unless that is zero.
func startAfter(stripe cfs.StripeID, fetch pageFunc) pageFunc {
	return func(ctx context.Context, after *item) ([]item, bool, error) {
		if after == nil && stripe.Session != 0 {
			after = &item{stripe: stripe, shard: shard{index: maxStripeShards - 1}}
		}
		return fetch(ctx, after)
	}
}

// call sends a request to a server, and repeats it while the server is overloaded or is busy with
// another check.
func (p *pass) call(ctx context.Context, timeout time.Duration, addr string, op wire.Op, req, reply proto.Message) error {
	for deadline := time.Now().Add(timeout); ; {
		err := p.conn.CallWithin(ctx, timeout, addr, op, req, reply)
		if kind := cfs.KindOf(err); kind != cfs.Overloaded && kind != cfs.Busy || time.Now().After(deadline) {
			return err
		}
		if err := conn.Sleep(ctx, conn.RetryPause); err != nil {
			return err
		}
	}
}

// limited makes fetch share the limit on page requests in flight.
func (p *pass) limited(fetch pageFunc) pageFunc {
	return func(ctx context.Context, after *item) ([]item, bool, error) {
		select {
		case p.pages <- struct{}{}:
			defer func() { <-p.pages }()
			return fetch(ctx, after)
		case <-ctx.Done():
			return nil, false, cfs.ContextError(ctx, "")
		}
	}
}

// rowPages lists a group's rows of the stripe table.
func (p *pass) rowPages(pg cfs.PGID, limit uint32) pageFunc {
	return func(ctx context.Context, after *item) ([]item, bool, error) {
		q := &cfs.Query{Kind: cfs.QueryStripes, PG: pg, Limit: limit}
		if after != nil {
			q.Stripe = after.stripe
		}
		a, err := p.conn.Query(ctx, q)
		if err != nil {
			return nil, false, err
		}
		page := make([]item, len(a.Stripes))
		for i, r := range a.Stripes {
			page[i] = item{stripe: r.Stripe, isRow: true, row: r}
		}
		return page, a.More, nil
	}
}

// shardPages lists the shards of a device.
func (p *pass) shardPages(d cfs.DeviceID) pageFunc {
	return func(ctx context.Context, after *item) ([]item, bool, error) {
		var key *wirepb.ShardKey
		if after != nil {
			key = wire.ShardKeyToPB(after.stripe, after.shard.index)
		}
		return p.listShards(ctx, d, key, shardPageSize)
	}
}

// listShards returns a device's shards after a key, and whether there are more.
func (p *pass) listShards(ctx context.Context, d cfs.DeviceID, after *wirepb.ShardKey, limit uint32) ([]item, bool, error) {
	req, reply := &wirepb.ListShards{Device: uint32(d), After: after, Limit: limit}, &wirepb.ListShardsReply{}
	if err := p.call(ctx, p.conn.Config().Timeout, p.conn.NodeAddr(d.Node()), wire.OpListShards, req, reply); err != nil {
		return nil, false, err
	}
	page := make([]item, len(reply.Shards))
	for i, s := range reply.Shards {
		stripe, index, err := wire.ShardKeyFromPB(s.Key)
		if err != nil {
			return nil, false, err
		}
		page[i] = item{stripe: stripe, shard: shard{device: d, index: index, pg: cfs.PGID(s.Pg), epoch: cfs.Epoch(s.Epoch), len: s.Len}}
	}
	return page, reply.More, nil
}

func (p *pass) layout(ctx context.Context) (*layout, error) {
	m, err := p.conn.Map(ctx)
	if err != nil {
		return nil, err
	}
	return newLayout(m, p.responds), nil
}

func (p *pass) rows(ctx context.Context, id cfs.StripeID, groups []cfs.PGID) ([]cfs.StripeInfo, error) {
	var rows []cfs.StripeInfo
	for _, pg := range groups {
		a, err := p.conn.Query(ctx, &cfs.Query{Kind: cfs.QueryStripes, PG: pg, Stripe: id.Prev(), Limit: 1})
		if err != nil {
			return nil, err
		}
		if len(a.Stripes) > 0 && a.Stripes[0].Stripe == id {
			rows = append(rows, a.Stripes[0])
		}
	}
	return rows, nil
}

func (p *pass) shards(ctx context.Context, d cfs.DeviceID, id cfs.StripeID) ([]shard, error) {
	if !p.responds(d) {
		return nil, nil
	}
	var after *wirepb.ShardKey
	if prev := id.Prev(); prev.Session != 0 {
		after = wire.ShardKeyToPB(prev, maxStripeShards-1)
	}
	page, _, err := p.listShards(ctx, d, after, maxStripeShards)
	if err != nil && ctx.Err() == nil {
		p.markFailed(d, err)
		return nil, nil
	}
	var shards []shard
	for _, it := range page {
		if it.stripe == id {
			shards = append(shards, it.shard)
		}
	}
	return shards, err
}

func (p *pass) liveness(ctx context.Context, refs []cfs.StripeRef) ([]cfs.Fate, error) {
	a, err := p.conn.Query(ctx, &cfs.Query{Kind: cfs.QueryFates, Stripes: refs})
	if err != nil {
		return nil, err
	}
	return a.Fates, nil
}
