// Package controltest runs the real state machine in memory, for tests of the leader's services.
package controltest

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
)

// Log is a control.Log that applies each command at once. Node 1 is its only voter.
type Log struct {
	// Syncs counts the calls of SyncSessions.
	Syncs atomic.Int32
	// Scanned counts the rows that scans have visited in View.
	Scanned atomic.Int64

	t       testing.TB
	store   kv.Store
	session cfs.SessionID // of Do
	seq     uint64

	mu      sync.Mutex
	machine fsm.Machine
	index   uint64
}

// New returns the log of an empty cluster at the highest feature level.
func New(t testing.TB) *Log {
	l := &Log{t: t, store: kv.NewMem()}
	b := l.store.NewBatch()
	if err := errors.Join(fsm.Bootstrap(b, "test", 0), b.Commit(), b.Close()); err != nil {
		t.Fatal(err)
	}
	identity := cfs.UUID{1}
	l.MustCommit(cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.MaxLevel},
		cfs.Op{Kind: cfs.OpSetSettings, Settings: cfs.Settings{Redundancy: cfs.RedundancyNone}, Value: identity[:]},
		cfs.Op{Kind: cfs.OpReap})
	return l
}

// MustCommit commits each operation, or fails the test.
func (l *Log) MustCommit(ops ...cfs.Op) {
	l.t.Helper()
	for _, op := range ops {
		if err := control.CommitAs(l.t.Context(), l, op.Kind.String(), op); err != nil {
			l.t.Fatal(err)
		}
	}
}

// ReapAll commits cfs.OpReap until no work is queued.
func (l *Log) ReapAll() {
	l.t.Helper()
	for {
		usage, err := control.Read(l, fsm.ReadUsage)
		if err != nil {
			l.t.Fatal(err)
		}
		if !usage.Reapable {
			return
		}
		l.MustCommit(cfs.Op{Kind: cfs.OpReap})
	}
}

// Session returns the session of Do, and opens it on the first call.
func (l *Log) Session() cfs.SessionID {
	l.t.Helper()
	if l.session == 0 {
		l.session = l.mustExecute(&cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpOpenSession, Name: "test"}}}).Session
	}
	return l.session
}

// Do commits a client's operation, or fails the test. It is not safe for concurrent use.
func (l *Log) Do(op cfs.Op) cfs.Result {
	l.t.Helper()
	l.seq++
	return l.mustExecute(&cfs.Command{Session: l.Session(), Seq: l.seq, Ops: []cfs.Op{op}})
}

// Mkdir creates a directory with Do.
func (l *Log) Mkdir(parent cfs.Ino, name string) cfs.Ino {
	l.t.Helper()
	return l.Do(cfs.Op{Kind: cfs.OpCreate, Dir: parent, Name: name, Attr: cfs.Attr{Mode: cfs.ModeDir | 0o755}}).Attr.Ino
}

func (l *Log) mustExecute(c *cfs.Command) cfs.Result {
	l.t.Helper()
	reply, err := l.Execute(l.t.Context(), c)
	if err != nil || reply.Kind != cfs.KindOK {
		l.t.Fatalf("%v: %+v, %v", c.Ops[0].Kind, reply, err)
	}
	return reply.Results[0]
}

// Map implements control.Log.
func (l *Log) Map() *cfs.Map {
	m, err := control.Read(l, fsm.ReadMap)
	if err != nil {
		l.t.Error(err)
	}
	return m
}

// Roster implements control.Log.
func (l *Log) Roster() *control.Roster {
	return &control.Roster{Members: []fsm.Member{{ID: 1}}, Addrs: map[cfs.NodeID]string{1: "n1:1"}}
}

// View implements control.Log.
func (l *Log) View(fn func(fsm.Reader) error) error {
	v := l.store.View()
	return errors.Join(fn(countingReader{v, &l.Scanned}), v.Close())
}

type countingReader struct {
	fsm.Reader
	rows *atomic.Int64
}

func (r countingReader) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return r.Reader.Scan(lo, hi, func(k, v []byte) (bool, error) {
		r.rows.Add(1)
		return fn(k, v)
	})
}

// Propose implements control.Log.
func (l *Log) Propose(ctx context.Context, ops ...cfs.Op) (*cfs.Reply, error) {
	return l.Execute(ctx, &cfs.Command{Ops: ops})
}

// Execute applies a command, after a round trip through its wire format.
func (l *Log) Execute(_ context.Context, c *cfs.Command) (*cfs.Reply, error) {
	c, err := wire.CommandFromPB(wire.CommandToPB(c))
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.index++
	b := l.store.NewBatch()
	reply, err := l.machine.Apply(b, l.index, time.Now().UnixNano(), c)
	return reply, errors.Join(err, b.Commit(), b.Close())
}

// Applied returns the index of the last command.
func (l *Log) Applied() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.index
}

// Confirm implements control.Log. A single voter always leads.
func (l *Log) Confirm(ctx context.Context, _ string) error { return ctx.Err() }

// SyncSessions counts the call. There are no clients to wait for.
func (l *Log) SyncSessions(context.Context) error {
	l.Syncs.Add(1)
	return nil
}
