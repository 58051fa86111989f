package admin

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// A device is gone if it has failed or is out. A stripe is lost if fewer than K of its shards are
// on other devices. Nothing records a loss, so it ends as soon as enough devices return.

// lossyGroup is a placement group that may have lost stripes.
type lossyGroup struct {
	*cfs.PG
	// gone counts the slots whose shards are all on gone devices.
	gone int
	// partial are the slots whose source is gone. Their targets have the shards that were rebuilt.
	partial []int
}

// lossyGroups returns the groups with stripes in which more than M slots depend on a gone device.
func lossyGroups(s *conn.State, servers []conn.Inspection) (groups []lossyGroup) {
	reports := deviceReports(servers)
	isGone := func(id cfs.DeviceID) bool {
		d := s.Device(id)
		return d == nil || d.State == cfs.StateOut || reports[id] != nil && reports[id].Failed
	}
	for i := range s.Map.Groups {
		g := lossyGroup{PG: &s.Map.Groups[i]}
		g.gone, g.partial = missingSlots(g.PG, isGone)
		if g.gone+len(g.partial) > int(g.Geometry.M) && s.Usage[g.ID].Stripes > 0 {
			groups = append(groups, g)
		}
	}
	return groups
}

// allLost reports whether every stripe of the group is lost.
func (g *lossyGroup) allLost() bool { return g.gone > int(g.Geometry.M) }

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
	for q := (&cfs.Query{Kind: cfs.QueryStripes, PG: g.ID}); ; {
		if err := s.spend(); err != nil {
			return err
		}
		a, err := s.conn.Query(ctx, q)
		if err != nil {
			return err
		}
		for i := range a.Stripes {
			missing := g.gone
			q.Stripe = a.Stripes[i].Stripe
			for _, target := range targets {
				if has, err := target.has(ctx, q.Stripe); err != nil {
					return err
				} else if !has {
					missing++
				}
			}
			if missing > int(g.Geometry.M) && !yield(&a.Stripes[i]) {
				return nil
			}
		}
		if !a.More || len(a.Stripes) == 0 {
			return nil
		}
	}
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
