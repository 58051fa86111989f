package raftmeta

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// newFormedCluster returns three voters that are all in the map.
func newFormedCluster(t *testing.T) *cluster {
	c := newCluster(t, 3, nil)
	c.startBeats()
	for _, m := range c.members {
		c.wait("all devices in the map", func() bool { return len(m.node.Map().Devices) == 6 })
	}
	return c
}

func (c *cluster) crashAll() {
	for _, m := range c.members {
		c.crash(m)
	}
}

func (c *cluster) mustRecover(m *member, wantCount uint32) {
	c.t.Helper()
	done, err := Recover(c.config(m), RecoverOptions{})
	if err != nil || done.Recoveries != wantCount {
		c.t.Fatalf("Recover = %+v, %v; want recovery %d", done, err, wantCount)
	}
}

func TestRecoverAppliesUncommittedEntries(t *testing.T) {
	inBubble(t, testRecoverAppliesUncommittedEntries)
}

func testRecoverAppliesUncommittedEntries(t *testing.T) {
	c := newFormedCluster(t)
	session := c.session()
	c.mustCreate(session, 1, "committed")
	survivor := c.leader()
	old := survivor.node.Status()
	c.crashAll()

	// The last entry is in the survivor's log, but beyond its commit index.
	n, err := loadNode(completed(t, c.config(survivor)))
	if err != nil {
		t.Fatal(err)
	}
	body, err := proto.Marshal(wire.CommandToPB(create(session, 2, "uncommitted")))
	if err != nil {
		t.Fatal(err)
	}
	last := &pb.Entry{Index: new(n.indexes.last + 1), Term: new(n.loop.hard.GetTerm()), Data: encodeEntry(entry{body: body})}
	if err := errors.Join(n.loop.wal.Append(nil, nil, []*pb.Entry{last}, true), n.release()); err != nil {
		t.Fatal(err)
	}

	c.mustRecover(survivor, 1)
	c.start(survivor, nil)
	c.mustFind("committed")
	c.mustFind("uncommitted")
	now := survivor.node.Status()
	if now.Map.Version < old.LastIndex+skipIndexes || now.Term < old.Term+skipTerms {
		t.Errorf("map version %d in term %d, after index %d in term %d", now.Map.Version, now.Term, old.LastIndex, old.Term)
	}
	if !survivor.node.alone() || now.Sessions != 0 || !survivor.node.Map().Settings.ReclaimHeld {
		t.Errorf("status after recovery: %v", now)
	}
}

func completed(t *testing.T, cfg Config) Config {
	if err := cfg.complete(); err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestRecoverIsAtomicAndRepeatable(t *testing.T) {
	inBubbleOnDisk(t, testRecoverIsAtomicAndRepeatable)
}

func testRecoverIsAtomicAndRepeatable(t *testing.T) {
	c := newFormedCluster(t)
	c.mustCreate(c.session(), 1, "file")
	c.converge()
	survivor := c.members[1]
	if _, err := Recover(c.config(survivor), RecoverOptions{}); cfs.KindOf(err) != cfs.Busy {
		t.Errorf("Recover of a running replica: %v, want Busy", err)
	}
	c.crashAll()

	// A crash before the last step leaves the old CURRENT, and the replica rejoins its cluster.
	current := filepath.Join(survivor.dir, currentName)
	before, err := os.ReadFile(current)
	if err != nil {
		t.Fatal(err)
	}
	c.mustRecover(survivor, 1)
	if err := os.WriteFile(current, before, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, m := range c.members {
		c.start(m, nil)
	}
	c.converge()
	c.crashAll()

	c.mustRecover(survivor, 1)
	c.mustRecover(survivor, 2)
	for range 2 {
		c.start(survivor, nil)
		c.mustFind("file")
		c.session()
		c.crash(survivor)
	}
}

func TestRecoverRefusesEmptyReplicas(t *testing.T) { inBubble(t, testRecoverRefusesEmptyReplicas) }

func testRecoverRefusesEmptyReplicas(t *testing.T) {
	cfg := Config{ClusterID: "test", NodeID: 1, Dir: t.TempDir(), SegmentBytes: 1 << 20, Seeds: []string{"127.0.0.1:1"}}
	if _, err := Recover(cfg, RecoverOptions{}); cfs.KindOf(err) != cfs.NotFound {
		t.Errorf("Recover without a replica: %v, want NotFound", err)
	}
	n, err := Open(cfg)
	if err == nil {
		err = n.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Recover(cfg, RecoverOptions{}); cfs.KindOf(err) != cfs.Invalid {
		t.Errorf("Recover of a cluster that never formed: %v, want Invalid", err)
	}
}

func TestFormerVotersAreFenced(t *testing.T) { inBubble(t, testFormerVotersAreFenced) }

func testFormerVotersAreFenced(t *testing.T) {
	c := newFormedCluster(t)
	c.crashAll()
	survivor, former := c.members[0], c.members[1]
	c.mustRecover(survivor, 1)
	c.start(survivor, nil)
	c.leader()
	c.start(former, nil)

	// No request of the former voter is accepted, whatever its term.
	if err := former.node.record(t.Context()); errors.Is(err, cfs.NotFound) || err == nil {
		t.Errorf("record: %v; the former voter would delete its replica or take part", err)
	}
	if _, err := former.pool.Call(t.Context(), survivor.addr, wire.OpSnapshot, &wirepb.Snapshot{}, nil, nil, nil); cfs.KindOf(err) != cfs.Denied {
		t.Errorf("snapshot: %v, want Denied", err)
	}
	message, err := proto.Marshal(&pb.Message{Type: pb.MsgHeartbeat.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(1 << 30))})
	if err != nil {
		t.Fatal(err)
	}
	frame, err := proto.Marshal(&wirepb.Raft{Messages: [][]byte{message}})
	if err != nil {
		t.Fatal(err)
	}
	peer := &wire.Peer{NodeID: 2, Levels: cfs.SupportedLevels()}
	if err := survivor.node.Receive(&wire.Request{Op: wire.OpRaft, Peer: peer, Body: frame}); cfs.KindOf(err) != cfs.Denied {
		t.Errorf("heartbeat of a higher term: %v, want Denied", err)
	}

	if err := former.node.NoteRecoveries(1); !errors.Is(err, ErrSuperseded) {
		t.Errorf("NoteRecoveries: %v, want ErrSuperseded", err)
	}
	c.close(former)
	cfg := c.config(former)
	cfg.Recoveries = 1
	if _, err := Open(cfg); !errors.Is(err, ErrSuperseded) {
		t.Errorf("Open: %v, want ErrSuperseded", err)
	}
	if _, err := Recover(cfg, RecoverOptions{}); !errors.Is(err, ErrSuperseded) {
		t.Errorf("Recover: %v, want ErrSuperseded", err)
	}
	if done, err := Recover(cfg, RecoverOptions{Force: true}); err != nil || done.Recoveries != 2 {
		t.Errorf("forced Recover = %+v, %v; want recovery 2", done, err)
	}
}

// A learner has no vote, so it gives up its replica and its server carries on.
func TestRecoveryRemovesLearners(t *testing.T) { inBubble(t, testRecoveryRemovesLearners) }

func testRecoveryRemovesLearners(t *testing.T) {
	pool := wire.NewPool(wire.DialConfig{Network: testNetwork}, 1)
	defer pool.Close()
	n, err := Open(Config{ClusterID: "test", NodeID: 4, Dir: t.TempDir(), SegmentBytes: 1 << 20, Pool: pool, Recoveries: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if err := n.NoteRecoveries(1); err != nil {
		t.Errorf("NoteRecoveries(1): %v", err)
	}
	if err := n.NoteRecoveries(2); !errors.Is(err, ErrRemoved) {
		t.Errorf("NoteRecoveries(2): %v, want ErrRemoved", err)
	}
}

// The second survivor was down during the recoveries of the first. However large their random steps
// were, its own recovery must lie above them.
func TestRecoverAfterMissedRecoveries(t *testing.T) { inBubble(t, testRecoverAfterMissedRecoveries) }

func testRecoverAfterMissedRecoveries(t *testing.T) {
	const missed = 20
	c := newFormedCluster(t)
	c.crashAll()
	first, second := c.members[0], c.members[1]
	recoverAfter := func(m *member, after uint32) (*cfs.Map, *current) {
		done, err := Recover(c.config(m), RecoverOptions{After: after})
		if err != nil || done.Recoveries != after+1 {
			t.Fatalf("Recover after %d = %+v, %v", after, done, err)
		}
		cur, err := readCurrent(m.dir)
		if err != nil {
			t.Fatal(err)
		}
		c.start(m, nil)
		return m.node.Map(), cur
	}
	if _, err := Recover(c.config(second), RecoverOptions{After: maxMissedRecoveries + 1}); cfs.KindOf(err) != cfs.Invalid {
		t.Errorf("Recover after an implausible number: %v, want Invalid", err)
	}
	old, oldLog := recoverAfter(first, missed-1)
	now, nowLog := recoverAfter(second, missed)

	if nowLog.index < missed*2*skipIndexes || nowLog.term < missed*2*skipTerms {
		t.Errorf("index %d and term %d are within reach of %d recoveries", nowLog.index, nowLog.term, missed)
	}
	if now.Version <= old.Version || nowLog.term <= oldLog.term || now.Devices[0].FeedPos <= old.Devices[0].FeedPos {
		t.Errorf("map version %d, term %d and feed position %d; want more than %d, %d and %d",
			now.Version, nowLog.term, now.Devices[0].FeedPos, old.Version, oldLog.term, old.Devices[0].FeedPos)
	}
	if err := first.node.NoteRecoveries(now.Settings.Recoveries); !errors.Is(err, ErrSuperseded) {
		t.Errorf("the first survivor: %v, want ErrSuperseded", err)
	}
	c.close(first)
}
