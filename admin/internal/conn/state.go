package conn

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// pausePerGroup is the least time between two polls of the whole state, for each group of the map.
// That bounds the share of the leader's time that one waiting command takes.
const pausePerGroup = 500 * time.Microsecond

// State is one server's description of the cluster. Its devices and jobs are sorted by ID. The
// caller may modify it, but not its groups or their usage after a call of HoldsData.
type State struct {
	Reply *wirepb.StatusReply
	Map   *cfs.Map
	Usage map[cfs.PGID]cfs.GroupUsage
	// FromLeader is set if the leader sent the state. Otherwise it may be stale, and it lacks the
	// devices' usage.
	FromLeader bool

	indexHolders sync.Once
	holders      map[cfs.DeviceID]bool
}

// State returns the leader's state or, if the leader does not respond, that of another server.
func (c *Conn) State(ctx context.Context) (*State, error) { return c.state(ctx, false) }

// BriefState is State without devices, groups, jobs and space. It costs the leader far less.
func (c *Conn) BriefState(ctx context.Context) (*State, error) { return c.state(ctx, true) }

func (c *Conn) state(ctx context.Context, brief bool) (*State, error) {
	addr, reply, err := c.findStatus(ctx, &wirepb.StatusRequest{Brief: brief})
	if err != nil {
		return nil, err
	}
	s := &State{Reply: reply, FromLeader: fromLeader(reply), Usage: map[cfs.PGID]cfs.GroupUsage{}}
	if s.Map, err = wire.MapFromPB(reply.Map); err != nil {
		return nil, err
	}
	slices.SortFunc(s.Map.Devices, func(a, b cfs.Device) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(s.Map.Jobs, func(a, b cfs.Job) int { return cmp.Compare(a.Device, b.Device) })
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
func (c *Conn) findStatus(ctx context.Context, req *wirepb.StatusRequest) (addr string, reply *wirepb.StatusReply, err error) {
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
			if e := c.Call(ctx, next, wire.OpStatus, req, r); e != nil {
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
			if err := Sleep(ctx, max(0, time.Duration(len(s.Map.Groups))*pausePerGroup-c.cfg.PollInterval)); err != nil {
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
	i, ok := slices.BinarySearchFunc(s.Map.Devices, id, func(d cfs.Device, id cfs.DeviceID) int { return cmp.Compare(d.ID, id) })
	if !ok {
		return nil
	}
	return &s.Map.Devices[i]
}

// Job returns a device's most recent job, or nil.
func (s *State) Job(id cfs.DeviceID) *cfs.Job {
	i, ok := slices.BinarySearchFunc(s.Map.Jobs, id, func(j cfs.Job, id cfs.DeviceID) int { return cmp.Compare(j.Device, id) })
	if !ok {
		return nil
	}
	return &s.Map.Jobs[i]
}

// HoldsData reports whether a placement group with stripes still depends on a device.
func (s *State) HoldsData(id cfs.DeviceID) bool {
	s.indexHolders.Do(func() {
		s.holders = map[cfs.DeviceID]bool{}
		for _, g := range s.Map.Groups {
			if s.Usage[g.ID].Stripes == 0 {
				continue
			}
			for _, l := range g.Slots {
				if s.holders[l.Device] = true; l.Filling {
					s.holders[l.Source] = true
				}
			}
		}
	})
	return s.holders[id]
}
