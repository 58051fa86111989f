package raftmeta

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
)

// serviceLog implements control.Log, and the extensions of it that the leader's services declare.
type serviceLog struct{ n *Node }

// Map implements control.Log.
func (l serviceLog) Map() *cfs.Map { return l.n.Map() }

// Roster implements control.Log.
func (l serviceLog) Roster() *control.Roster { return l.n.roster.Load() }

// View implements control.Log.
func (l serviceLog) View(fn func(fsm.Reader) error) error {
	return l.n.state.view(func(v kv.View) error { return fn(v) })
}

// Propose implements control.Log.
func (l serviceLog) Propose(ctx context.Context, ops ...cfs.Op) (*cfs.Reply, error) {
	return l.n.own(ctx, ops...)
}

// Confirm implements control.Log.
func (l serviceLog) Confirm(ctx context.Context, op string) error { return l.n.confirm(ctx, op) }

func (l serviceLog) awaitRound(ctx context.Context, op string, unordered bool) error {
	return l.n.awaitRound(ctx, op, unordered)
}

// Execute implements volumes.Log.
func (l serviceLog) Execute(ctx context.Context, c *cfs.Command) (*cfs.Reply, error) {
	body, err := proto.Marshal(wire.CommandToPB(c))
	if err != nil {
		return nil, cfs.E("command", cfs.BadRequest, err)
	}
	return l.n.command(ctx, c, body)
}

// SyncSessions implements volumes.Log and backups.Log.
func (l serviceLog) SyncSessions(ctx context.Context) error {
	if err := l.n.confirm(ctx, syncOp); err != nil {
		return err
	}
	ls := l.n.leading.Load()
	if ls == nil {
		return l.n.notLeader(syncOp)
	}
	return ls.syncSessions(ctx)
}

// Query implements journal.Leader.
func (l serviceLog) Query(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	return l.n.query(ctx, q)
}

// Applied implements journal.Leader.
func (l serviceLog) Applied() <-chan struct{} { return l.n.entriesApplied.Next() }

// TermEnded implements journal.Leader.
func (l serviceLog) TermEnded() <-chan struct{} {
	if ls := l.n.leading.Load(); ls != nil {
		return ls.ended
	}
	return nil
}

// NotLeader implements journal.Leader and leaderHost.
func (l serviceLog) NotLeader(op string) error { return l.n.notLeader(op) }

func (l serviceLog) diskPressure() (low, full bool) {
	return l.n.disk.Low(), l.n.metadataFull()
}

// currentKey implements auth.DataKeysConfig.Current.
func (l serviceLog) currentKey() (cfs.KeyID, masterkey.Fingerprint) {
	now := l.n.mapNow.Load()
	return now.m.Encryption.Key, now.masterKey
}
