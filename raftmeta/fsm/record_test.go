package fsm

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// TestBrokenRecordsHalt: a state whose records are damaged stops the machine, or
// leaves the damage unread, but never panics.
func TestBrokenRecordsHalt(t *testing.T) {
	h := newHarness(t)
	h.cluster(3, 2)
	s := h.open("x")
	ino := h.create(s, "a")
	h.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: ino, Extents: []cfs.Extent{inline(0, "x"), {Off: 1, Len: 9, Kind: cfs.ExtentStripe, Stripe: cfs.StripeID{Session: s, Counter: 1}, PG: 1, StripeLen: 9}},
		Epochs: []cfs.PGEpoch{{PG: 1, Epoch: 1}}})
	cmds := []*cfs.Command{
		{Session: s, Seq: 50, Floor: 9, LowWater: 2, Ops: []cfs.Op{{Kind: cfs.OpWrite, Ino: ino, Extents: []cfs.Extent{inline(0, "yyyy")}}, {Kind: cfs.OpRename, Dir: 1, Name: "a", NewDir: 1, NewName: "b"}}},
		{Session: s, Seq: 51, Ops: []cfs.Op{{Kind: cfs.OpUnlink, Dir: 1, Name: "a", Hold: true}, {Kind: cfs.OpRelease, Ino: ino}}},
		{Ops: []cfs.Op{{Kind: cfs.OpExpireSession, Sess: s}, {Kind: cfs.OpReap}, {Kind: cfs.OpFeedDone, Device: cfs.Device{ID: cfs.MakeDeviceID(1, 0)}}}},
	}
	rng := rand.New(rand.NewPCG(1, 2))
	halts := 0
	h.kv.clone().each("", func(k, v []byte) {
		for range 20 {
			kv := h.kv.clone()
			broken := bytes.Clone(v)
			switch rng.IntN(3) {
			case 0:
				broken = broken[:rng.IntN(len(broken))]
			case 1:
				broken = append(broken, byte(rng.Uint32()))
			default:
				broken[0] = 99
			}
			kv.tree.Set(pair{k, broken})
			for i, cmd := range cmds {
				before := kv.dump()
				if _, err := (&Machine{}).Apply(kv, h.index+1+uint64(i), 0, cmd); err != nil {
					if halts++; kv.dump() != before {
						t.Fatalf("halted over %s, but changed the state", describe(k, v))
					}
					break
				}
			}
			for kind := cfs.QueryLookup; kind <= cfs.QueryUsage; kind++ {
				Read(kv, &cfs.Query{Kind: kind, Dir: 1, Ino: ino, Name: "a", End: 100, WithAttrs: true})
			}
		}
	})
	if halts < 100 {
		t.Errorf("only %d of the damaged states stopped the machine", halts)
	}
}

// TestBrokenKVHalts: a KV that fails at any call gives its error, not a reply.
func TestBrokenKVHalts(t *testing.T) {
	h := newHarness(t)
	h.cluster(3, 2)
	s := h.open("x")
	ino := h.create(s, "a")
	cmd := &cfs.Command{Session: s, Seq: 9, Ops: []cfs.Op{{Kind: cfs.OpWrite, Ino: ino, Extents: []cfs.Extent{inline(0, "yyyy")}}, {Kind: cfs.OpUnlink, Dir: 1, Name: "a"}}}
	for calls := 1; ; calls++ {
		kv := h.kv.clone()
		kv.failAfter = calls
		reply, err := (&Machine{}).Apply(kv, h.index+1, 0, cmd)
		if err == nil {
			if reply.Kind != cfs.KindOK || calls < 10 {
				t.Errorf("after %d calls: %+v", calls, reply)
			}
			return
		}
		if err != errBroken {
			t.Fatalf("after %d calls: %v", calls, err)
		}
	}
}

func TestUnknownOperationsHalt(t *testing.T) {
	h := newHarness(t)
	s := h.open("x")
	unknown := cfs.OpKind(1)
	for unknown.Valid() {
		unknown++
	}
	for _, session := range []cfs.SessionID{0, s} {
		for _, kind := range []cfs.OpKind{0, unknown, 255} {
			before := h.kv.dump()
			reply, err := h.try(&cfs.Command{Session: session, Ops: []cfs.Op{{Kind: kind}}})
			if reply != nil || cfs.KindOf(err) != cfs.BadRequest {
				t.Errorf("session %d, operation %d: %+v %v, want a halt", session, kind, reply, err)
			}
			if h.kv.dump() != before {
				t.Errorf("session %d, operation %d changed the state", session, kind)
			}
		}
	}
}

// The marks are bare numbers; the audit of the tests reads them the same way.
func TestAppliedIndex(t *testing.T) {
	kv := newState(t)
	if err := SetApplied(kv, 1<<40); err != nil {
		t.Fatal(err)
	}
	if got, err := AppliedIndex(kv); got != 1<<40 || err != nil {
		t.Errorf("applied %d %v", got, err)
	}
	p, _ := kv.tree.Get(pair{key: schema.CounterKey(schema.Applied)})
	if binary.LittleEndian.Uint64(p.val) != 1<<40 {
		t.Errorf("mark %x", p.val)
	}
}
