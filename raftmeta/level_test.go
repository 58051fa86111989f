package raftmeta

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/version"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

var baseOnly = cfs.LevelRange{Min: cfs.LevelBase, Max: cfs.LevelBase}

func (c *cluster) waitLevel(want cfs.Level) {
	c.t.Helper()
	c.wait("the first node to be recorded", func() bool { return fsm.Formed(c.leader().node.Map().Nodes) })
	for _, m := range c.members {
		if m.node != nil {
			c.wait("the feature level", func() bool { return fsm.Formed(m.node.Map().Nodes) && m.node.Map().Level >= want })
			if got := m.node.Map().Level; got != want {
				c.t.Fatalf("node %d is at level %d, want %d", m.id, got, want)
			}
		}
	}
}

// nonVoter responds to pings and rejects everything else.
type nonVoter struct{}

func (nonVoter) Serve(_ context.Context, r *wire.Request) (wire.Response, error) {
	return wire.Response{}, wire.NotLeaderError(r.Op.String(), "")
}

// Receive drops Raft messages. Rejecting them would close the connection under a ping.
func (nonVoter) Receive(*wire.Request) error { return nil }

// clusterAtBaseLevel returns a new cluster whose third seed announces only the base level, and a
// function that stops that seed.
func clusterAtBaseLevel(t *testing.T, adjust func(*Config)) (*cluster, func()) {
	c := newCluster(t, 3, adjust)
	old := c.members[2]
	c.close(old)
	ln, err := wire.ListenOn(testNetwork, old.addr)
	if err != nil {
		t.Fatal(err)
	}
	server := wire.NewServer(wire.ServerConfig{Hello: wire.Identity{ClusterID: "test", NodeID: old.id, Levels: baseOnly}, Handler: nonVoter{}})
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	for _, m := range c.members[:2] {
		c.wait("a connection to the old seed", func() bool {
			conn, err := m.node.cfg.Pool.Conn(t.Context(), old.addr)
			if err == nil {
				_, err = conn.Call(t.Context(), wire.OpPing, &wirepb.Empty{}, nil, nil, nil)
			}
			return err == nil && conn.Peer().Levels == baseOnly
		})
	}
	c.beat(c.members[0])
	c.waitLevel(cfs.LevelBase)
	return c, func() { server.Close() }
}

func wantError(t *testing.T, err error, kind cfs.Kind, text string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Fatalf("got error %v, want %s with %q", err, kind.Name(), text)
	}
}

func TestNewClusterStartsAtHighestLevel(t *testing.T) {
	inBubble(t, testNewClusterStartsAtHighestLevel)
}

func testNewClusterStartsAtHighestLevel(t *testing.T) {
	c := newCluster(t, 3, nil)
	// With TLS, enrolment records a node like this before any heartbeat arrives.
	if err := control.CommitAs(t.Context(), c.leader().node.raftLog, "enrol", cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: 2, State: cfs.StateDown}}); err != nil {
		t.Fatal(err)
	}
	c.wait("a request to retry", func() bool {
		_, err := c.leader().node.own(t.Context(), cfs.Op{Kind: cfs.OpRemoveAccessKey, Name: "ID"})
		if !wire.Transient(err) {
			t.Fatalf("before the level is chosen: %v, want a transient error", err)
		}
		return cfs.KindOf(err) == cfs.Unavailable
	})
	c.beat(c.members[0])
	c.waitLevel(cfs.MaxLevel)
	c.converge()
}

func TestFinishUpgrade(t *testing.T) { inBubble(t, testFinishUpgrade) }

func testFinishUpgrade(t *testing.T) {
	var entered [4]atomic.Uint32 // by node ID
	c, stopOld := clusterAtBaseLevel(t, func(cfg *Config) {
		cfg.OnLevel = func(l cfs.Level) error { entered[cfg.NodeID].Store(uint32(l)); return nil }
	})
	finish := func() (string, error) { return c.admin(&wirepb.Admin{Verb: uint32(wire.VerbUpgradeFinish)}) }

	_, err := finish()
	wantError(t, err, cfs.Busy, "node 3 runs version "+version.Current+", which does not support level")
	stopOld()
	_, err = finish()
	wantError(t, err, cfs.Busy, "node 3 is unreachable")

	c.start(c.members[2], nil)
	c.waitLevel(cfs.LevelBase) // Upgrading the last server does not raise the level.
	var text string
	c.wait("the leader to reach node 3", func() bool { text, err = finish(); return !errors.Is(err, cfs.Busy) })
	if err != nil || !strings.Contains(text, "raised the feature level from 1") {
		t.Fatalf("finish: %q, %v", text, err)
	}
	c.waitLevel(cfs.MaxLevel)
	for _, m := range c.members {
		if got := cfs.Level(entered[m.id].Load()); got != cfs.MaxLevel {
			t.Errorf("node %d passed level %d to OnLevel, want %d", m.id, got, cfs.MaxLevel)
		}
	}
	if text, err := finish(); err != nil || !strings.Contains(text, "already") {
		t.Errorf("second finish: %q, %v", text, err)
	}
}

func TestCommandAboveLevelIsRejected(t *testing.T) { inBubble(t, testCommandAboveLevelIsRejected) }

func testCommandAboveLevelIsRejected(t *testing.T) {
	c, _ := clusterAtBaseLevel(t, nil)
	// This operation leaves the level as it is, so a 641886e replica would have to apply it.
	_, err := c.leader().node.own(t.Context(), cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelBase})
	wantError(t, err, cfs.Unsupported, `needs feature level 2, but the cluster is at level 1: upgrade every server, then run "cfs admin upgrade finish"`)

	unknown := &wirepb.Command{Session: uint64(c.session()), Seq: 1, Ops: []*wirepb.Op{{Kind: 255}}}
	wantError(t, c.call(wire.OpCommand, unknown, &wirepb.Reply{}), cfs.BadRequest, "cfs admin upgrade finish")

	_, err = c.command(&cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpSetLevel, Level: cfs.MaxLevel}}})
	wantError(t, err, cfs.BadRequest, "needs a session")
	c.waitLevel(cfs.LevelBase)
}

func TestOldServerIsDeniedAndOldClientIsServed(t *testing.T) {
	inBubble(t, testOldServerIsDeniedAndOldClientIsServed)
}

func testOldServerIsDeniedAndOldClientIsServed(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.beat(c.members[0])
	c.waitLevel(cfs.MaxLevel)

	server := wire.NewPool(wire.DialConfig{Network: testNetwork, Hello: wire.Identity{ClusterID: "test", NodeID: 4, Levels: baseOnly}}, 1)
	defer server.Close()
	beat := &wirepb.Heartbeat{Node: wire.NodeToPB(cfs.Node{ID: 4, Addr: "127.0.0.1:1"})}
	for _, m := range c.members {
		_, err := server.Call(t.Context(), m.addr, wire.OpHeartbeat, beat, nil, nil, nil)
		wantError(t, err, cfs.Denied, "install a newer version")
		err = m.node.Receive(&wire.Request{Op: wire.OpRaft, Peer: &wire.Peer{NodeID: 4, Levels: baseOnly}})
		wantError(t, err, cfs.Denied, "install a newer version")
	}

	c.pool.Close()
	c.pool = wire.NewPool(wire.DialConfig{Network: testNetwork, Hello: wire.Identity{Levels: baseOnly}}, 1)
	c.mustCreate(c.session(), 1, "file")
	c.mustFind("file")
}

func TestStateAboveSupportedLevelIsRejected(t *testing.T) {
	inBubble(t, testStateAboveSupportedLevelIsRejected)
}

func testStateAboveSupportedLevelIsRejected(t *testing.T) {
	c := newCluster(t, 1, nil)
	m := c.leader()
	cfg, name := c.config(m), m.node.state.name
	closed := m.node
	c.close(m)

	store, err := closed.openStore(name)
	if err != nil {
		t.Fatal(err)
	}
	b := store.NewBatch()
	err = b.Set([]byte("Alevel"), binary.LittleEndian.AppendUint64(nil, uint64(cfs.MaxLevel)+1))
	if err := errors.Join(err, b.Commit(), b.Close(), store.Flush(), store.Close()); err != nil {
		t.Fatal(err)
	}
	_, err = Open(cfg)
	wantError(t, err, cfs.Unsupported, "install a newer version")
}

func TestReplicaStopsIfLevelCannotBeRecorded(t *testing.T) {
	inBubble(t, testReplicaStopsIfLevelCannotBeRecorded)
}

func testReplicaStopsIfLevelCannotBeRecorded(t *testing.T) {
	c := newCluster(t, 1, func(cfg *Config) {
		cfg.OnLevel = func(l cfs.Level) error {
			if l > cfs.LevelBase {
				return cfs.Errorf("record level", cfs.NoSpace, "disk full")
			}
			return nil
		}
	})
	m := c.leader()
	c.beat(m)
	c.wait("the replica to stop", func() bool { return m.node.Err() != nil })
	wantError(t, m.node.Err(), cfs.NoSpace, "disk full")
	if got := m.node.Map().Level; got != cfs.LevelBase {
		t.Errorf("the replica entered level %d", got)
	}
}
