package raftmeta

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/raftmeta/wal"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// rebuildName is the directory that receives the state. A running replica ignores it.
const rebuildName = "rebuild"

// Rebuild replaces the state of a replica with that of the member at addr. The replica keeps its
// term, vote and log, so the donor need not be the leader, and the cluster need not have one.
//
// The replica may run during the transfer. Rebuild then calls stop, and the caller must open the
// replica again. The damaged state stays on disk until then.
func Rebuild(ctx context.Context, cfg Config, addr string, stop func()) error {
	var own standing
	raw, err := hostfs.ReadFile(filepath.Join(cfg.Dir, replicaName))
	if err = cmp.Or(err, own.decode(raw)); err != nil {
		return markCorrupt(cfs.E("read "+filepath.Join(cfg.Dir, replicaName), cfs.Corrupt, err), ErrLogDamaged)
	}
	staging := filepath.Join(cfg.Dir, rebuildName)
	if err := cmp.Or(cfg.complete(), hostfs.RemoveAll(staging)); err != nil {
		return err
	}
	cur, err := fetchState(ctx, &cfg, addr, &wirepb.Replica{Next: own.next[:], Had: own.acked[:]})
	if err == nil {
		stop()
		cur.kv, err = adoptState(&cfg, staging, cur.index)
	}
	if err != nil {
		return errors.Join(err, hostfs.RemoveAll(staging))
	}
	return writeCurrent(cfg.Dir, cur)
}

// adoptState gives a fetched state its final name, if the replica's log can continue it.
func adoptState(cfg *Config, staging string, index uint64) (name string, err error) {
	log, rec, err := wal.Open(filepath.Join(cfg.Dir, walName), wal.Options{
		ClusterID: cfg.ClusterID, NodeID: cfg.NodeID, SegmentBytes: cfg.SegmentBytes, Logger: cfg.Logger, Keys: cfg.MasterKeys,
	})
	if err != nil {
		return "", markCorrupt(err, ErrLogDamaged)
	}
	switch err := log.Close(); {
	case err != nil:
		return "", err
	case rec.Mark == nil:
		return "", markCorrupt(cfs.Errorf("open "+cfg.Dir, cfs.Corrupt, "the Raft log is missing"), ErrLogDamaged)
	case index < rec.Mark.Index:
		return "", cfs.Errorf("rebuild", cfs.Unavailable, "the donor is at index %d, but this log starts after %d", index, rec.Mark.Index)
	}
	if name, err = nextKV(cfg.Dir); err != nil {
		return "", err
	}
	return name, cmp.Or(hostfs.Rename(staging, filepath.Join(cfg.Dir, name)), durable.SyncDir(cfg.Dir))
}

// fetchState copies a member's state into a durable store, and returns its position in the log.
func fetchState(ctx context.Context, cfg *Config, addr string, self *wirepb.Replica) (_ *current, err error) {
	store, err := kv.OpenPebble(filepath.Join(cfg.Dir, rebuildName), kv.Options{Keys: cfg.MasterKeys, Logger: cfg.Logger})
	if err != nil {
		return nil, err
	}
	a, buf := &arrived{store: store, load: kv.NewLoader(store)}, make([]byte, pieceBytes)
	defer func() { err = cmp.Or(err, a.load.Close(), store.Close()) }()
	ctx = wire.WithStallTimeout(ctx, pieceTimeout)
	var head wirepb.Snapshot
	for !head.Last {
		n, err := cfg.Pool.Call(ctx, addr, wire.OpFetchState, &wirepb.FetchState{Piece: a.next, Replica: self}, nil, &head, buf)
		if err != nil {
			return nil, err
		}
		if a.next == 0 {
			a.index, a.term = head.Index, head.Term
		}
		if head.Encrypted && cfg.MasterKeys == nil {
			return nil, cfs.Errorf("fetch state", cfs.Denied, "the cluster is encrypted, but this server has no master key")
		}
		if err := a.add(buf[:n]); err != nil {
			return nil, err
		}
	}
	var m pb.Message
	if err := proto.Unmarshal(head.Message, &m); err != nil {
		return nil, cfs.E("fetch state", cfs.BadRequest, err)
	}
	position := m.GetSnapshot().GetMetadata()
	return &current{index: a.index, term: a.term, conf: position.GetConfState()}, a.finish(position)
}

// stateSource is the donor's side of Rebuild. It serves one transfer at a time.
type stateSource struct {
	mu     sync.Mutex
	to     cfs.NodeID
	pieces chan wire.Response // nil between transfers; closed at the end of one
}

// serveFetchState returns the next piece of the state to a member.
func (n *Node) serveFetchState(ctx context.Context, r *wire.Request) (wire.Response, error) {
	const op = "fetch state"
	var req wirepb.FetchState
	if err := cmp.Or(r.Decode(&req), n.checkPeerKey(r.Peer), n.Damage()); err != nil {
		return wire.Response{}, err
	}
	// The name of its directory shows that the member's log is from this cluster's present history.
	m := n.roster.Load().Find(r.Peer.NodeID)
	if m == nil || !slices.Equal(m.Replica[:], req.Replica.GetNext()) && !slices.Equal(m.Replica[:], req.Replica.GetHad()) {
		return wire.Response{}, cfs.Errorf(op, cfs.Conflict, "node %d does not know that replica of node %d", n.cfg.NodeID, r.Peer.NodeID)
	}
	pieces, isNew := n.source.join(m.ID, req.Piece)
	if pieces == nil {
		return wire.Response{}, cfs.Errorf(op, cfs.Busy, "another transfer is in progress, or this one has timed out")
	}
	if isNew {
		n.loop.do(func() error { return n.loop.donate(pieces) })
	}
	select {
	case piece, ok := <-pieces:
		if ok {
			return piece, nil
		}
	case <-n.done:
	case <-ctx.Done():
	}
	return wire.Response{}, cfs.Errorf(op, cfs.Unavailable, "the transfer was interrupted")
}

// join returns the transfer that a request belongs to, or nil.
func (s *stateSource) join(id cfs.NodeID, piece uint64) (pieces chan wire.Response, isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case piece == 0 && s.pieces == nil:
		s.to, s.pieces = id, make(chan wire.Response)
	case piece == 0 || s.to != id:
		return nil, false
	}
	return s.pieces, piece == 0
}

func (s *stateSource) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.pieces)
	s.pieces = nil
}

// donate streams the present state into pieces.
func (l *loop) donate(pieces chan<- wire.Response) error {
	s := &stream{}
	s.deliver = func(head *wirepb.Snapshot, payload []byte) error {
		select {
		case pieces <- wire.Response{Body: head, Payload: [][]byte{payload}}:
			return nil
		case <-s.ctx.Done():
		case <-time.After(pieceTimeout):
		}
		return cfs.E("donate state", cfs.Canceled, nil)
	}
	l.startStream(s, &pb.Message{}, func(err error) {
		l.n.source.end()
		l.n.log.Info("sent the state to a damaged replica", "index", s.head.Index, "err", err)
	})
	return nil
}
