package raftmeta

import (
	"fmt"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// What is opened ahead of others is leased and open, and nobody is waited for or told: what others own or write to is left out.
func TestAhead(t *testing.T) { inBubble(t, testAhead) }

func testAhead(t *testing.T) {
	c := newCluster(t, 3, leaseTime(never))
	a, b := c.holder(), c.holder()
	var inos []cfs.Ino
	for i := range 4 {
		inos = append(inos, a.do(createOp(fmt.Sprint(i))).Results[0].Attr.Ino)
	}
	owned := a.do(ownedOp("owned")).Results[0].Attr.Ino
	written := open(inos[3])
	written.Write = true
	a.query(written)

	q := open(inos[0])
	q.Ahead = []cfs.Ino{inos[1], owned, inos[2], inos[3], 999}
	var got []cfs.Ino
	for _, o := range b.leased(q).Ahead {
		got = append(got, o.Attr.Ino)
	}
	if want := []cfs.Ino{inos[1], inos[2]}; !slices.Equal(got, want) {
		t.Fatalf("opened ahead: %v, want %v", got, want)
	}
	got = nil
	for _, o := range a.leased(cfs.Query{Kind: cfs.QueryReadDir, Dir: cfs.RootIno, WithAttrs: true, OpenListed: 2}).Ahead {
		got = append(got, o.Attr.Ino)
	}
	if want := inos[:2]; !slices.Equal(got, want) {
		t.Fatalf("opened with a listing: %v, want %v", got, want)
	}
	for _, step := range []struct {
		op   cfs.Op
		kind wire.RecallKind
	}{{chmodOp(inos[1], 0o600), wire.RecallAttr}, {unlinkOp("2"), wire.RecallOpen}} {
		done := a.start(step.op)
		r := b.recalled(step.kind)
		pending(t, done, "the other has answered")
		b.watch(&wirepb.Ack{Id: r.Id, Kind: uint32(wire.AckDropped)})
		if r := b.dropAll(done); r.Kind != cfs.KindOK {
			t.Fatalf("%+v: %v", step.op, r.Kind)
		}
	}
}
