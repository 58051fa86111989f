package client_test

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func (cl *cluster) query(q *cfs.Query) *cfs.Answer {
	cl.t.Helper()
	var pb wirepb.Answer
	cl.call(wire.OpQuery, wire.QueryToPB(q), &pb)
	a, err := wire.AnswerFromPB(&pb)
	must(cl.t, err)
	return a
}

// read queries the committed state of an inode or a directory. It uses the session that last held
// the exclusive lease, so that the leader recalls nothing.
func (cl *cluster) read(q *cfs.Query) *cfs.Answer {
	cl.t.Helper()
	if holder, ok := cl.leaseHolders.Load(cmp.Or(q.Ino, q.Dir)); ok {
		q.Session = holder.(cfs.SessionID)
	}
	return cl.query(q)
}

// attr returns the committed attributes of an inode, or zero if it does not exist.
func (cl *cluster) attr(i cfs.Ino) cfs.Attr {
	cl.t.Helper()
	return cl.read(&cfs.Query{Kind: cfs.QueryGetAttr, Ino: i}).Attr
}

func (cl *cluster) exists(i cfs.Ino) bool { return cl.attr(i).Ino != 0 }

func (cl *cluster) awaitDeleted(i cfs.Ino) {
	cl.t.Helper()
	testkit.Eventually(cl.t, "the inode to be deleted", func() bool { return !cl.exists(i) })
}

func (cl *cluster) extents(i cfs.Ino) (all []cfs.Extent) {
	cl.t.Helper()
	for off := uint64(0); ; off = all[len(all)-1].End() {
		a := cl.read(&cfs.Query{Kind: cfs.QueryExtents, Ino: i, Off: off, End: math.MaxUint64})
		if a.Kind != cfs.KindOK {
			cl.t.Fatalf("extents of %d: %v", i, a.Kind)
		}
		if all = append(all, a.Extents...); !a.More {
			return all
		}
	}
}

func (cl *cluster) clusterMap() *cfs.Map { return cl.query(&cfs.Query{Kind: cfs.QueryMap}).Map }

func (cl *cluster) group(id cfs.PGID) *cfs.PG {
	groups := cl.clusterMap().Groups
	return &groups[slices.IndexFunc(groups, func(g cfs.PG) bool { return g.ID == id })]
}

// sessions returns the open sessions, except the fixture's.
func (cl *cluster) sessions() map[cfs.SessionID]cfs.SessionInfo {
	all := map[cfs.SessionID]cfs.SessionInfo{}
	for _, s := range cl.query(&cfs.Query{Kind: cfs.QuerySessions}).Sessions {
		all[s.ID] = s
	}
	delete(all, cl.peer.Session())
	return all
}

type shardID struct {
	dev    cfs.DeviceID
	stripe cfs.StripeID
	shard  uint8
}

func shardOf(device uint32, key *wirepb.ShardKey) shardID {
	stripe := cfs.StripeID{Session: cfs.SessionID(key.StripeSession), Counter: key.StripeCounter}
	return shardID{cfs.DeviceID(device), stripe, uint8(key.Shard)}
}

// dataShards returns the shards that hold a file's bytes.
func (cl *cluster) dataShards(i cfs.Ino) (ids []shardID) {
	cl.t.Helper()
	for _, x := range cl.extents(i) {
		if x.Kind != cfs.ExtentStripe {
			continue
		}
		g := cl.group(x.PG)
		size := g.Geometry.ShardSize(x.StripeLen)
		for s := range (x.StripeLen + size - 1) / size {
			ids = append(ids, shardID{g.Slots[s].Device, x.Stripe, uint8(s)})
		}
	}
	return ids
}

func (cl *cluster) callDevice(d cfs.DeviceID, op wire.Op, req, resp proto.Message, payload ...[]byte) {
	cl.t.Helper()
	_, err := cl.pool.Call(cl.t.Context(), cl.Servers[d.Node()-1].Config.Listen, op, req, payload, resp, nil)
	must(cl.t, err)
}

// storedShards returns the shards on all devices.
func (cl *cluster) storedShards() map[cfs.StripeID][]shardID {
	cl.t.Helper()
	all := map[cfs.StripeID][]shardID{}
	for _, d := range cl.clusterMap().Devices {
		req := &wirepb.ListShards{Device: uint32(d.ID)}
		for page := (&wirepb.ListShardsReply{More: true}); page.More; {
			page.Reset()
			cl.callDevice(d.ID, wire.OpListShards, req, page)
			for _, s := range page.Shards {
				id := shardOf(req.Device, s.Key)
				all[id.stripe], req.After = append(all[id.stripe], id), s.Key
			}
		}
	}
	return all
}

// reclaim deletes the stripes in the delete feed now, which the nodes would do within a second. It
// returns their number.
func (cl *cluster) reclaim() int {
	cl.t.Helper()
	freed, stored := cl.query(&cfs.Query{Kind: cfs.QueryFeed}).Freed, cl.storedShards()
	for _, f := range freed {
		for _, id := range stored[f.Stripe] {
			keys := []*wirepb.ShardKey{wire.ShardKeyToPB(id.stripe, id.shard)}
			cl.callDevice(id.dev, wire.OpDeleteShards, &wirepb.DeleteShards{Device: uint32(id.dev), Keys: keys}, nil)
		}
	}
	return len(freed)
}

func (cl *cluster) stripeTable() map[cfs.StripeID]bool {
	all := map[cfs.StripeID]bool{}
	for _, u := range cl.query(&cfs.Query{Kind: cfs.QueryUsage}).Usage {
		for q, more := (&cfs.Query{Kind: cfs.QueryStripes, PG: u.PG}), true; more; {
			a := cl.query(q)
			for _, s := range a.Stripes {
				all[s.Stripe], q.Stripe = true, s.Stripe
			}
			more = a.More
		}
	}
	return all
}

// checkStripes checks that an idle client has settled all its stripe IDs, and that the cluster has
// exactly the stripes of the files in the root directory. It expires the other clients' sessions.
func (cl *cluster) checkStripes(t *testing.T, c *client.Client) {
	t.Helper()
	submit(t, c) // Every command carries the floor.
	if got, want := cl.sessions()[c.Session()].Floor, client.NextStripeCounter(c); got != want {
		t.Errorf("the session's floor is %d, its next stripe %d", got, want)
	}
	for id := range cl.sessions() {
		if id != c.Session() {
			cl.expire(id)
		}
	}
	want := map[cfs.StripeID]bool{}
	for _, e := range cl.read(&cfs.Query{Kind: cfs.QueryReadDir, Dir: cfs.RootIno}).Entries {
		for _, x := range cl.extents(e.Ino) {
			if x.Kind == cfs.ExtentStripe {
				want[x.Stripe] = true
			}
		}
	}
	if got := cl.stripeTable(); !maps.Equal(got, want) {
		t.Errorf("the stripe table has %v, but the files have %v", got, want)
	}
	cl.reclaim()
	stored := cl.storedShards()
	for id := range want {
		if len(stored[id]) == 0 {
			t.Errorf("stripe %v of a file has no shard left after reclaim", id)
		}
	}
}
