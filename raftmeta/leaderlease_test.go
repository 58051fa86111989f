package raftmeta

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/claudefs/claudefs/cfs"
)

// A leader that is asked often asks the others seldom.
func TestQueriesShareTheLease(t *testing.T) { inBubble(t, testQueriesShareTheLease) }

func testQueriesShareTheLease(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.mustCreate(c.session(), 1, "f")
	n := c.leader().node
	rounds := func() uint64 {
		out := make(chan uint64, 1)
		n.loop.do(func() error { out <- n.loop.round.id; return nil })
		return <-out
	}
	began, before := time.Now(), rounds()
	const queries = 2000
	for range queries {
		c.mustFind("f")
	}
	// One for each tick of the last part of a lease at most.
	if got, most := rounds()-before, 2+uint64(time.Since(began)/defaultTick); got > most {
		t.Errorf("%d rounds for %d queries, at most %d", got, queries, most)
	}
}

// A leader that is cut off answers nothing that is older than what another has done since.
func TestDeposedLeaderAnswersNothingOld(t *testing.T) {
	inBubble(t, testDeposedLeaderAnswersNothingOld)
}

func testDeposedLeaderAnswersNothingOld(t *testing.T) {
	for range 3 {
		c := newCluster(t, 3, leaseTime(time.Millisecond))
		s := c.session()
		c.mustCreate(s, 1, "f")
		old := c.leader()
		look := func(name string) (found bool, err error) {
			ctx, cancel := contextWithin(time.Second)
			defer cancel()
			a, err := old.node.query(ctx, &cfs.Query{Kind: cfs.QueryLookup, Dir: cfs.RootIno, Name: name})
			return err == nil && a.Kind == cfs.KindOK, err
		}
		if found, err := look("f"); !found {
			t.Fatal(err)
		}
		old.server.Close()
		old.pool.Close()
		ctx, cancel := contextWithin(patience)
		for done := false; !done; time.Sleep(time.Millisecond) { // its last query is a moment ago
			if _, err := look("f"); err != nil {
				break
			}
			for _, m := range c.others(old) {
				if r, err := m.node.command(ctx, create(s, 2, "g"), nil); err == nil && r.Kind == cfs.KindOK {
					done = true
				}
			}
			if done {
				if found, err := look("g"); err == nil && !found {
					t.Error("a leader that nobody hears answers from before another's change")
				}
			}
		}
		cancel()
	}
}

// Who has told a leader that it follows votes for nobody else for a while, whatever Raft thinks, unless the leader wants it.
func TestVotersKeepTheirPromise(t *testing.T) {
	l := &loop{n: &Node{}, hard: &pb.HardState{Term: new(uint64(5))}}
	l.n.cfg.TickInterval = time.Hour
	vote := func(context string) bool {
		return l.keepsPromise(&pb.Message{Type: pb.MsgVote.Enum(), Term: new(uint64(9)), Context: []byte(context)}) &&
			l.keepsPromise(&pb.Message{Type: pb.MsgPreVote.Enum(), Term: new(uint64(9)), Context: []byte(context)})
	}
	if !vote("") {
		t.Error("who has heard no leader does not vote")
	}
	l.keepsPromise(&pb.Message{Type: pb.MsgHeartbeat.Enum(), Term: new(uint64(4))})
	if !vote("") {
		t.Error("a leader of before counts")
	}
	l.keepsPromise(&pb.Message{Type: pb.MsgHeartbeat.Enum(), Term: new(uint64(5))})
	if vote("") {
		t.Error("it votes though it has just heard the leader")
	}
	if !vote(forcedVote) {
		t.Error("it does not vote for who the leader wants")
	}
	l.promised = time.Now().Add(-(electionTicks - 1) * time.Hour)
	if !vote("") {
		t.Error("the promise does not end")
	}
}
