package client

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// tellSlowEvery is how often the servers are told which operations were slow: they know the stages of their requests for
	// little longer.
	tellSlowEvery = time.Second
	// tellSlowAttempt bounds it. A server that does not answer is not told again.
	tellSlowAttempt = 2 * time.Second
)

// Traces is Config's.
func (c *Client) Traces() *optrace.Recorder { return c.cfg.Traces }

// began begins an operation that no caller asked for by itself; what is done under ctx belongs to it until end.
func (c *Client) began(kind string, i cfs.Ino) (ctx context.Context, end func(error)) {
	if c.cfg.Traces == nil {
		return c.ctx, func(error) {}
	}
	o, start := &optrace.Op{}, time.Now()
	o.Begin(c.cfg.Traces, 0, start)
	o.Is(kind, uint64(i))
	return optrace.With(c.ctx, o), func(err error) { o.End(time.Since(start), cfs.KindOf(err).Name()) }
}

// beganCommit begins what a commit waits for. One that goes with others' is theirs: it is recorded once, in commitGroup.
func (c *Client) beganCommit(n *inode, w *work) (ctx context.Context, end func(error)) {
	if w.lazy {
		return c.ctx, func(error) {}
	}
	return c.began(optrace.Commit, n.ino)
}

// issueNames is issue for what is pending of names, as an operation by itself, which others wait for.
func (c *Client) issueNames(s *session, cred cfs.Cred, ops []cfs.Op) (*cfs.Reply, error) {
	ctx, end := c.began(optrace.Names, 0)
	var reply *cfs.Reply
	k, err := c.newCommand(ctx, s, cred, ops)
	if err == nil {
		reply, _, err = c.issue(ctx, k)
	}
	end(err)
	return reply, err
}

// waitedForNames notes that the operation of ctx has waited for that since a time.
func waitedForNames(ctx context.Context, from time.Time) {
	optrace.From(ctx).Since(optrace.Names, from)
}

// tellSlow tells the servers that took part which operations were slow, or the leader where none did, until the client ends.
func (c *Client) tellSlow() {
	tick := time.NewTicker(tellSlowEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-c.ctx.Done():
			return
		}
		addrs := map[cfs.NodeID]string{}
		for _, n := range c.maps.Current().Nodes {
			addrs[n.ID] = n.Addr
		}
		told := map[string][]optrace.Trace{}
		for _, t := range c.cfg.Traces.Take() {
			servers := t.Servers()
			for _, node := range servers {
				told[addrs[cfs.NodeID(node)]] = append(told[addrs[cfs.NodeID(node)]], t)
			}
			if leader := c.leader.Addr(); len(servers) == 0 { // the time went in this process
				told[leader] = append(told[leader], t)
			}
		}
		delete(told, "") // of servers that are gone
		for addr, ops := range told {
			c.wg.Go(func() { c.tellSlowTo(addr, ops) })
		}
	}
}

func (c *Client) tellSlowTo(addr string, ops []optrace.Trace) {
	ctx, cancel := context.WithTimeout(c.ctx, tellSlowAttempt)
	defer cancel()
	if _, err := c.meta.Call(ctx, addr, wire.OpSlow, wire.SlowToPB(ops), nil, &wirepb.Empty{}, nil); err != nil {
		c.log.Debug("failed to send slow-operation traces to a server", "addr", addr, "err", err)
	}
}
