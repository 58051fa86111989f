package admin

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"math"
	"slices"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// A device is gone if it has failed or is out. A stripe is lost if fewer than K of its shards are
// intact on other devices. Nothing records a loss, so it ends as soon as enough devices return.

// lossyGroup is a placement group that may have lost stripes.
type lossyGroup struct {
	*cfs.PG
	// gone counts the slots whose shards are all on gone devices.
	gone int
	// partial are the slots whose source is gone. Their targets have the shards that were rebuilt.
	partial []int
	// bad has the slots in which each stripe has a shard that its server could not repair. It omits
	// the stripes that have enough other shards.
	bad map[cfs.StripeID][]int
}

// lossyGroups returns the groups with stripes in which more than M slots depend on a gone device or
// have a bad shard.
func lossyGroups(s *conn.State, servers []conn.Inspection) (groups []lossyGroup) {
	reports := deviceReports(servers)
	isGone := func(id cfs.DeviceID) bool {
		d := s.Device(id)
		return d == nil || d.State == cfs.StateOut || reports[id] != nil && reports[id].Failed
	}
	bad := badShards(servers)
	for i := range s.Map.Groups {
		g := lossyGroup{PG: &s.Map.Groups[i]}
		g.gone, g.partial = missingSlots(g.PG, isGone)
		g.addBadShards(bad[g.ID], isGone)
		if (g.lacksSlots() || len(g.bad) > 0) && s.Usage[g.ID].Stripes > 0 {
			groups = append(groups, g)
		}
	}
	return groups
}

// badShard is a damaged or missing shard that a server could not repair.
type badShard struct {
	device cfs.DeviceID
	stripe cfs.StripeID
	slot   int
}

func badShards(servers []conn.Inspection) map[cfs.PGID][]badShard {
	bad := map[cfs.PGID][]badShard{}
	for _, server := range servers {
		for _, d := range server.Reply.GetDevices() {
			for _, s := range d.BadShards {
				stripe := cfs.StripeID{Session: cfs.SessionID(s.Key.GetStripeSession()), Counter: s.Key.GetStripeCounter()}
				bad[cfs.PGID(s.Pg)] = append(bad[cfs.PGID(s.Pg)], badShard{cfs.DeviceID(d.Id), stripe, int(s.Key.GetShard())})
			}
		}
	}
	return bad
}

// addBadShards sets g.bad.
func (g *lossyGroup) addBadShards(shards []badShard, isGone func(cfs.DeviceID) bool) {
	if len(shards) == 0 {
		return
	}
	g.bad = map[cfs.StripeID][]int{}
	for _, s := range shards {
		// A report outlasts the move of its slot. And the source of a move still has a good copy.
		if s.slot < len(g.Slots) && g.Slots[s.slot].Device == s.device && !isGone(s.device) &&
			(!g.Slots[s.slot].Filling || slices.Contains(g.partial, s.slot)) {
			g.bad[s.stripe] = append(g.bad[s.stripe], s.slot)
		}
	}
	maps.DeleteFunc(g.bad, func(_ cfs.StripeID, slots []int) bool {
		return g.gone+len(g.partial)+len(slots) <= int(g.Geometry.M)
	})
}

// lacksSlots reports whether stripes without a bad shard may be lost.
func (g *lossyGroup) lacksSlots() bool { return g.gone+len(g.partial) > int(g.Geometry.M) }

// allLost reports whether every stripe of the group is lost.
func (g *lossyGroup) allLost() bool { return g.gone > int(g.Geometry.M) }

// holds reports whether a slot of the group is on a device, or has yet to be moved from it.
func (g *lossyGroup) holds(id cfs.DeviceID) bool {
	return slices.ContainsFunc(g.Slots, func(s cfs.Slot) bool {
		return s.Device == id || s.Filling && s.Source == id
	})
}

// errTooManyRequests ends a search that has used up its budget.
var errTooManyRequests = errors.New("too many requests")

// lossSearch finds lost stripes.
type lossSearch struct {
	conn  *conn.Conn
	state *conn.State
	// budget is the number of requests that it may still send.
	budget int
}

func (s *lossSearch) spend() error {
	if s.budget--; s.budget < 0 {
		return errTooManyRequests
	}
	return nil
}

// each calls yield for the lost stripes of a group, in order, until it returns false.
func (s *lossSearch) each(ctx context.Context, g *lossyGroup, yield func(*cfs.StripeInfo) bool) error {
	var targets []*shardCursor
	for _, at := range g.partial {
		// A target that is only down may have the shard.
		if d := s.state.Device(g.Slots[at].Device); !g.allLost() && d.State != cfs.StateDown {
			targets = append(targets, &shardCursor{search: s, device: d.ID, shard: uint32(at)})
		}
	}
	for stripe, err := range s.candidates(ctx, g) {
		if err != nil {
			return err
		}
		bad := g.bad[stripe.Stripe]
		missing := g.gone + len(bad)
		for _, target := range targets {
			if slices.Contains(bad, int(target.shard)) {
				continue
			}
			if has, err := target.has(ctx, stripe.Stripe); err != nil {
				return err
			} else if !has {
				missing++
			}
		}
		if missing > int(g.Geometry.M) && !yield(stripe) {
			return nil
		}
	}
	return nil
}

// candidates yields the stripes of a group that may be lost, in order. An error ends the sequence.
func (s *lossSearch) candidates(ctx context.Context, g *lossyGroup) iter.Seq2[*cfs.StripeInfo, error] {
	return func(yield func(*cfs.StripeInfo, error) bool) {
		all, rest := g.lacksSlots(), slices.SortedFunc(maps.Keys(g.bad), compareStripes)
		for q := (&cfs.Query{Kind: cfs.QueryStripes, PG: g.ID}); all || len(rest) > 0; {
			if !all { // A few bad sectors must not cost a pass over the whole group.
				q.Stripe = rest[0].Prev()
			}
			a, err := s.query(ctx, q)
			if err != nil {
				yield(nil, err)
				return
			}
			for i := range a.Stripes {
				q.Stripe = a.Stripes[i].Stripe
				if (all || g.bad[q.Stripe] != nil) && !yield(&a.Stripes[i], nil) {
					return
				}
			}
			if !a.More || len(a.Stripes) == 0 {
				return
			}
			rest = slices.DeleteFunc(rest, func(id cfs.StripeID) bool { return compareStripes(id, q.Stripe) <= 0 })
		}
	}
}

func (s *lossSearch) query(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	if err := s.spend(); err != nil {
		return nil, err
	}
	return s.conn.Query(ctx, q)
}

func compareStripes(a, b cfs.StripeID) int {
	return cmp.Or(cmp.Compare(a.Session, b.Session), cmp.Compare(a.Counter, b.Counter))
}

// shardCursor looks up one shard of ascending stripes in the list of a device.
type shardCursor struct {
	search *lossSearch
	device cfs.DeviceID
	shard  uint32
	page   []*wirepb.ShardInfo // from the last stripe on
	atEnd  bool                // page is the rest of the list
}

func (c *shardCursor) has(ctx context.Context, id cfs.StripeID) (bool, error) {
	want := &wirepb.ShardKey{StripeSession: uint64(id.Session), StripeCounter: id.Counter, Shard: c.shard}
	for {
		at, found := slices.BinarySearchFunc(c.page, want, func(s *wirepb.ShardInfo, k *wirepb.ShardKey) int { return compareKeys(s.Key, k) })
		if c.page = c.page[at:]; len(c.page) > 0 || c.atEnd {
			return found, nil
		}
		if err := c.search.spend(); err != nil {
			return false, err
		}
		var reply wirepb.ListShardsReply
		req := &wirepb.ListShards{Device: uint32(c.device), After: keyBefore(want)}
		if err := c.search.conn.Call(ctx, c.search.conn.NodeAddr(c.device.Node()), wire.OpListShards, req, &reply); err != nil {
			return false, err
		}
		c.page, c.atEnd = reply.Shards, !reply.More || len(reply.Shards) == 0
	}
}

func compareKeys(a, b *wirepb.ShardKey) int {
	return cmp.Or(cmp.Compare(a.GetStripeSession(), b.GetStripeSession()), cmp.Compare(a.GetStripeCounter(), b.GetStripeCounter()),
		cmp.Compare(a.GetShard(), b.GetShard()))
}

// keyBefore returns a key that precedes k by at most one stripe, or nil for the start.
func keyBefore(k *wirepb.ShardKey) *wirepb.ShardKey {
	switch {
	case k.StripeCounter > 0:
		return &wirepb.ShardKey{StripeSession: k.StripeSession, StripeCounter: k.StripeCounter - 1}
	case k.StripeSession > 1:
		return &wirepb.ShardKey{StripeSession: k.StripeSession - 1, StripeCounter: math.MaxUint64}
	}
	return nil
}
