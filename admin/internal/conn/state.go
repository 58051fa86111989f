package conn

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// State is one server's description of the cluster. The caller may modify it.
type State struct {
	Reply *wirepb.StatusReply
	Map   *cfs.Map
	Usage map[cfs.PGID]cfs.GroupUsage
	// FromLeader is set if the leader sent the state. Otherwise it may be stale, and it lacks the
	// devices' usage.
	FromLeader bool
}

// State returns the leader's state or, if the leader does not respond, that of another server.
func (c *Conn) State(ctx context.Context) (*State, error) {
	addr, reply, err := c.findStatus(ctx)
	if err != nil {
		return nil, err
	}
	s := &State{Reply: reply, FromLeader: fromLeader(reply), Usage: map[cfs.PGID]cfs.GroupUsage{}}
	if s.Map, err = wire.MapFromPB(reply.Map); err != nil {
		return nil, err
	}
	for _, u := range reply.Usage {
		s.Usage[cfs.PGID(u.Pg)] = wire.UsageFromPB(u)
	}
	local := strings.HasPrefix(addr, "unix:")
	socketOnly := local && c.cfg.TLS == nil && !s.Map.TLSOff
	// A unix socket takes the caller's role from its user ID, which may allow less than its
	// certificate does.
	if n, err := s.Node(cfs.NodeID(reply.NodeId)); err == nil && s.FromLeader && local && !socketOnly {
		addr = n.Addr
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leader.SetAddr(addr)
	c.fetched, c.led, c.socketOnly, c.nodes = true, s.FromLeader, socketOnly, slices.Clone(s.Map.Nodes)
	return s, nil
}

func fromLeader(r *wirepb.StatusReply) bool { return r.LeaderId != 0 && r.LeaderId == r.NodeId }

// findStatus returns the best status that it can get, and the address of its sender. It tries the
// last known leader and all configured servers until one leads to the leader, because a server may
// be partitioned from the rest. It tries the map's other servers only until one responds.
func (c *Conn) findStatus(ctx context.Context) (addr string, reply *wirepb.StatusReply, err error) {
	candidates := c.servers()
	preferred := len(c.cfg.Servers)
	c.mu.Lock()
	if c.led {
		candidates, preferred = slices.Insert(candidates, 0, c.leader.Addr()), preferred+1
	}
	c.mu.Unlock()
	tried := map[string]bool{}
	for i, next := range candidates {
		if reply != nil && i >= preferred {
			break
		}
		// The second step asks the leader that the candidate names.
		for step := 0; step < 2 && next != "" && !tried[next]; step++ {
			tried[next] = true
			r := &wirepb.StatusReply{}
			if e := c.Call(ctx, next, wire.OpStatus, &wirepb.Empty{}, r); e != nil {
				err = cmp.Or(err, e)
				break
			}
			if fromLeader(r) {
				return next, r, nil
			}
			if reply == nil {
				addr, reply = next, r
			}
			next = r.LeaderAddr
		}
	}
	switch {
	case ctx.Err() != nil:
		return "", nil, cmp.Or(err, cfs.ContextError(ctx, ""))
	case reply != nil:
		return addr, reply, nil
	case len(tried) > 1:
		return "", nil, cfs.Errorf("", cfs.KindOf(err), "all %d servers failed; first error: %w", len(tried), err)
	}
	return "", nil, err
}

// Watch polls the cluster's state until check reports that it is done or returns an error.
func (c *Conn) Watch(ctx context.Context, check func(*State) (done bool, err error)) error {
	for outage := c.NewOutage(); ; {
		s, err := c.State(ctx)
		if err == nil {
			if done, err := check(s); done || err != nil {
				return err
			}
		}
		if err := outage.Pause(ctx, err); err != nil {
			return err
		}
	}
}

// Outage paces a polling loop, which outlasts failures for up to Config.OutageTimeout.
type Outage struct {
	cfg    *Config
	lastOK time.Time
}

// NewOutage returns an Outage for a loop that starts now.
func (c *Conn) NewOutage() *Outage { return &Outage{cfg: &c.cfg, lastOK: time.Now()} }

// Reset records a successful poll.
func (o *Outage) Reset() { o.lastOK = time.Now() }

// Pause records the result of a poll and waits until the next one is due. It returns an error if
// the loop must end.
func (o *Outage) Pause(ctx context.Context, err error) error {
	switch {
	case err == nil:
		o.Reset()
	case ctx.Err() != nil || isClosed(err) || time.Since(o.lastOK) > o.cfg.OutageTimeout:
		return err
	}
	return Sleep(ctx, o.cfg.PollInterval)
}

// Node returns a node of the map, or an error of kind cfs.NotFound.
func (s *State) Node(id cfs.NodeID) (cfs.Node, error) {
	i := slices.IndexFunc(s.Map.Nodes, func(n cfs.Node) bool { return n.ID == id })
	if i < 0 {
		return cfs.Node{}, cfs.Errorf("", cfs.NotFound, "cluster %s has no node %d", s.Reply.ClusterId, id)
	}
	return s.Map.Nodes[i], nil
}

// Device returns a device of the map, or nil.
func (s *State) Device(id cfs.DeviceID) *cfs.Device {
	i := slices.IndexFunc(s.Map.Devices, func(d cfs.Device) bool { return d.ID == id })
	if i < 0 {
		return nil
	}
	return &s.Map.Devices[i]
}

// Job returns a device's most recent job, or nil.
func (s *State) Job(id cfs.DeviceID) *cfs.Job {
	i := slices.IndexFunc(s.Map.Jobs, func(j cfs.Job) bool { return j.Device == id })
	if i < 0 {
		return nil
	}
	return &s.Map.Jobs[i]
}

// HoldsData reports whether a placement group with stripes still depends on a device.
func (s *State) HoldsData(id cfs.DeviceID) bool {
	uses := func(l cfs.Slot) bool { return l.Device == id || l.Filling && l.Source == id }
	return slices.ContainsFunc(s.Map.Groups, func(g cfs.PG) bool {
		return s.Usage[g.ID].Stripes > 0 && slices.ContainsFunc(g.Slots, uses)
	})
}
