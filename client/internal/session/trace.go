package session

import (
	"context"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// reportEvery is short, because servers keep the timings of requests only briefly.
	reportEvery = time.Second
	// reportTimeout bounds a report, which is not retried.
	reportTimeout = 2 * time.Second
)

// BeginTrace starts the trace of a background operation.
func (c *Conn) BeginTrace(kind string, i cfs.Ino) (ctx context.Context, end func(error)) {
	if c.cfg.Traces == nil {
		return c.ctx, func(error) {}
	}
	o, start := &optrace.Op{}, time.Now()
	o.Begin(c.cfg.Traces, 0, start)
	o.Is(kind, uint64(i))
	return optrace.With(c.ctx, o), func(err error) { o.End(time.Since(start), cfs.KindOf(err).Name()) }
}

// ReportSlowOps sends the traces of slow operations to the servers that took part, or else to the
// leader, until the Conn ends.
func (c *Conn) ReportSlowOps() {
	tick := time.NewTicker(reportEvery)
	defer tick.Stop()
	var sending sync.WaitGroup
	defer sending.Wait()
	for {
		select {
		case <-tick.C:
		case <-c.ctx.Done():
			return
		}
		addrs := map[cfs.NodeID]string{}
		for _, n := range c.Maps.Current().Nodes {
			addrs[n.ID] = n.Addr
		}
		byAddr := map[string][]optrace.Trace{}
		for _, t := range c.cfg.Traces.Take() {
			servers := t.Servers()
			for _, node := range servers {
				byAddr[addrs[cfs.NodeID(node)]] = append(byAddr[addrs[cfs.NodeID(node)]], t)
			}
			if leader := c.Leader.Addr(); len(servers) == 0 { // the time went in this process
				byAddr[leader] = append(byAddr[leader], t)
			}
		}
		delete(byAddr, "") // of servers that are gone
		for addr, ops := range byAddr {
			sending.Go(func() { c.sendTraces(addr, ops) })
		}
	}
}

func (c *Conn) sendTraces(addr string, ops []optrace.Trace) {
	ctx, cancel := context.WithTimeout(c.ctx, reportTimeout)
	defer cancel()
	if _, err := c.Meta.Call(ctx, addr, wire.OpSlow, wire.SlowToPB(ops), nil, &wirepb.Empty{}, nil); err != nil {
		c.log.Debug("failed to send slow-operation traces to a server", "addr", addr, "err", err)
	}
}
