package raftmeta

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
)

// sessionEntries returns the entries after l's applied index. Each opens a session named by one
// byte of names; a lowercase name is from term 1, an uppercase one from term 2.
func sessionEntries(t *testing.T, l *loop, names string) (entries []*pb.Entry) {
	for i, name := range names {
		op := cfs.Op{Kind: cfs.OpOpenSession, Name: string(name)}
		body, err := proto.Marshal(wire.CommandToPB(&cfs.Command{Ops: []cfs.Op{op}}))
		replayMust(t, err)
		e := &pb.Entry{Index: new(l.applied + 1 + uint64(i)), Term: new(uint64(1)), Data: encodeEntry(entry{body: body})}
		if name < 'a' {
			*e.Term = 2
		}
		entries = append(entries, e)
	}
	return entries
}

func sessionNames(t *testing.T, l *loop) (names string) {
	replayMust(t, l.n.state.view(func(v kv.View) error {
		sessions, err := fsm.Sessions(v)
		for _, s := range sessions {
			names += s.Name
		}
		return err
	}))
	return names
}

func TestOnlyCommittedEntriesTakeEffect(t *testing.T) {
	for _, c := range []struct {
		name, staged, committed string
		reused                  bool // the staged entries are not executed again
	}{
		{"the same", "ab", "ab", true},
		{"more", "ab", "abc", true},
		{"fewer", "abc", "ab", false},
		{"replaced by a later leader", "ab", "aX", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := openIdleLoop(t, "test", []string{"127.0.0.1:1"})
			l.thread.start()
			defer l.thread.stop()
			committed := sessionEntries(t, l, c.committed)
			l.stage(sessionEntries(t, l, c.staged))
			replayMust(t, l.apply(nil))
			l.thread.wait()
			if l.backlog.run == nil {
				t.Fatal("nothing is staged")
			}
			if got := sessionNames(t, l); got != "" {
				t.Fatalf("staged sessions %q are visible", got)
			}
			if c.reused {
				committed[0].Data = []byte("cannot be decoded")
			}
			replayMust(t, l.apply(committed))
			replayMust(t, l.applyAll())
			if got := sessionNames(t, l); got != c.committed || l.applied != committed[len(committed)-1].GetIndex() {
				t.Errorf("sessions %q at index %d, want %q", got, l.applied, c.committed)
			}
		})
	}
}

// A leader that is cut off stages a command that never commits. Its state must not keep it.
func TestDeposedLeaderDiscardsStagedCommand(t *testing.T) {
	inBubble(t, testDeposedLeaderDiscardsStagedCommand)
}

func testDeposedLeaderDiscardsStagedCommand(t *testing.T) {
	c := newCluster(t, 3, nil)
	old := c.leader()
	others := c.others(old)
	// The loop is paused, so that it cannot step down before it has the proposal.
	paused, resume, result := make(chan struct{}), make(chan struct{}), make(chan error)
	old.node.loop.do(func() error { close(paused); <-resume; return nil })
	<-paused
	for _, m := range others {
		c.crash(m)
	}
	end, queued := old.node.indexes.end.Load(), len(old.node.loop.proposals)
	go func() {
		_, err := old.node.own(t.Context(), cfs.Op{Kind: cfs.OpOpenSession, Name: "lost"})
		result <- err
	}()
	c.wait("the proposal", func() bool { return len(old.node.loop.proposals) > queued })
	close(resume)
	if <-result == nil {
		t.Fatal("a command was committed without a quorum")
	}
	if old.node.indexes.end.Load() == end {
		t.Fatal("the command did not reach the log")
	}
	if got := sessionNames(t, old.node.loop); got != "" {
		t.Errorf("the uncommitted session %q is visible", got)
	}
	for _, m := range others {
		c.start(m, nil)
	}
	c.session()
	c.converge()
}
