package deletefeed

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

const groups = 8

// state is a state machine with some groups. It counts the rows of the feed that are read.
type state struct {
	t *testing.T

	mu sync.Mutex
	kv.Batch
	machine fsm.Machine
	index   uint64
	file    cfs.Ino
	freed   []cfs.Freed
	rows    int
}

func newState(t *testing.T) *state {
	s := &state{t: t, Batch: kv.NewMem().NewBatch()}
	if err := fsm.Bootstrap(s, "test", 0); err != nil {
		t.Fatal(err)
	}
	device := cfs.MakeDeviceID(1, 0)
	s.do(cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.MaxLevel}, cfs.Op{Kind: cfs.OpReap}, cfs.Op{Kind: cfs.OpOpenSession},
		cfs.Op{Kind: cfs.OpSetSettings, Settings: cfs.Settings{Redundancy: cfs.RedundancyNone}},
		cfs.Op{Kind: cfs.OpSetDevice, Device: cfs.Device{ID: device, State: cfs.StateUp}})
	g := cfs.PG{Geometry: cfs.Geo1p0, Writable: true, Slots: []cfs.Slot{{Device: device}}}
	s.do(cfs.Op{Kind: cfs.OpSetGroups, MapVersion: s.index, Groups: slices.Repeat([]cfs.PG{g}, groups)})
	s.file = s.do(cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: "f", Attr: cfs.Attr{Mode: cfs.ModeRegular}})
	return s
}

func (s *state) do(ops ...cfs.Op) cfs.Ino {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.index++
	cmd := &cfs.Command{Ops: ops}
	if !ops[0].Kind.OfLeader() {
		cmd.Session, cmd.Seq, cmd.LowWater = 1, s.index, s.index
	}
	if len(ops[0].Extents) > 0 {
		cmd.Floor = ops[0].Extents[0].Stripe.Counter + 1
	}
	reply, err := s.machine.Apply(s.Batch, s.index, 1, cmd)
	if err != nil || reply.Kind != cfs.KindOK {
		s.t.Fatalf("%v: %+v, %v", ops[0].Kind, reply, err)
	}
	return reply.Results[0].Attr.Ino
}

// free writes a stripe to a group, and frees it.
func (s *state) free(r *Router, pg cfs.PGID) {
	pos := uint64(len(s.freed)) + 1
	x := cfs.Extent{Len: 1, Kind: cfs.ExtentStripe, PG: pg, Stripe: cfs.StripeID{Session: 1, Counter: pos}, StripeLen: 1}
	s.do(cfs.Op{Kind: cfs.OpWrite, Ino: s.file, Extents: []cfs.Extent{x}, Epochs: []cfs.PGEpoch{{PG: pg, Epoch: 1}}},
		cfs.Op{Kind: cfs.OpWrite, Ino: s.file, Extents: []cfs.Extent{{Len: 1, Kind: cfs.ExtentInline, Inline: []byte{1}}}})
	if s.freed = append(s.freed, cfs.Freed{Pos: pos, PG: pg, Stripe: x.Stripe}); s.machine.FreedStripes() {
		r.Grown()
	}
}

func (s *state) View(fn func(fsm.Reader) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fn(s)
}

func (s *state) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return s.Batch.Scan(lo, hi, func(k, v []byte) (bool, error) {
		s.rows++
		return fn(k, v)
	})
}

func start(t *testing.T, s *state) *Router {
	r := New(s)
	go r.Run(t.Context())
	return r
}

func read(t *testing.T, r *Router, server int, q cfs.Query) *cfs.Answer {
	t.Helper()
	a, err := r.Read(context.Background(), cfs.NodeID(server), &q)
	if err != nil {
		t.Error(err)
	}
	return a
}

func subscribeTo(pgs ...cfs.PGID) cfs.Subscription {
	return cfs.Subscription{ID: 1, Listed: true, Groups: pgs}
}

func TestDeleteWakesOnlyItsServers(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		s := newState(t)
		r, began := start(t, s), time.Now()
		var servers sync.WaitGroup
		for server := range 100 {
			servers.Go(func() {
				pg := cfs.PGID(server%groups + 1)
				a := read(t, r, server, cfs.Query{Subscription: subscribeTo(pg), WaitMS: 400})
				if waited := time.Since(began) > 0; a.Next.End != 1 || waited != (pg != 3) || waited != (len(a.Freed) == 0) {
					t.Errorf("a server of group %d gets %v up to %d after %v", pg, a.Freed, a.Next.End, time.Since(began))
				}
			})
		}
		synctest.Wait()
		s.free(r, 3)
		if servers.Wait(); s.rows != 1 {
			t.Errorf("the leader has read %d rows", s.rows)
		}
	})
}

// Servers lag, crash back to an older position, and meet new leaders. Each must still get exactly
// the entries of its groups.
func TestServersGetEveryEntryOfTheirGroups(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		s, rng := newState(t), rand.New(rand.NewPCG(1, 1))
		r := start(t, s)
		var pos [4]uint64
		for range 3000 {
			server := rng.IntN(len(pos))
			q := cfs.Query{Off: pos[server], Limit: 2, Subscription: cfs.Subscription{ID: 1}}
			switch n := rng.IntN(100); {
			case n == 0:
				r = start(t, s)
			case n < 3:
				pos[server] -= min(pos[server], rng.Uint64N(20))
			case n < 50:
				s.free(r, cfs.PGID(1+rng.IntN(groups)))
			default:
				synctest.Wait()
				mine := []cfs.PGID{cfs.PGID(server + 1), groups}
				a := read(t, r, server, q)
				if q.Subscription = subscribeTo(mine...); a.Kind == cfs.Stale {
					a = read(t, r, server, q)
				}
				want := slices.DeleteFunc(slices.Clone(s.freed[q.Off:a.Next.End]), func(f cfs.Freed) bool { return !slices.Contains(mine, f.PG) })
				if !slices.Equal(a.Freed, want) || a.Next.Off > q.Off+1 || !a.More && a.Next.End != uint64(len(s.freed)) {
					t.Fatalf("after %d: %v from %d to %d, want %v", q.Off, a.Freed, a.Next.Off, a.Next.End, want)
				}
				pos[server] = a.Next.End
			}
		}
	})
}

func TestTrimmedRowsAreAGap(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		s := newState(t)
		r := start(t, s)
		for range 10 {
			s.free(r, 1)
		}
		s.do(fsm.Checkpoint{Trimmed: 6}.Op())
		if a := read(t, r, 1, cfs.Query{Off: 2, Subscription: subscribeTo(2)}); a.Next.Off != 7 || a.Next.End != 10 || len(a.Freed) != 0 {
			t.Errorf("%v from %d to %d", a.Freed, a.Next.Off, a.Next.End)
		}
	})
}
