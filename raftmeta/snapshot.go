package raftmeta

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"path/filepath"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/diskmon"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/raftmeta/wal"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// pieceBytes bounds a piece of a snapshot: a part of the pairs' bytes, cut anywhere, and its CRC32C (4 bytes,
	// little-endian) at the end. It is what a storage node's payload buffers hold.
	pieceBytes   = cfs.MaxShardSize
	sumBytes     = 4
	pieceTimeout = 10 * time.Second
	// maxPiecesInFlight bounds the pieces that a sender or a receiver holds in memory.
	maxPiecesInFlight = 8
	// installTimeout bounds the last piece, with which the receiver makes the state durable.
	installTimeout = 2 * time.Minute
	// resumeTimeout bounds how long a broken stream waits for its receiver, asking every resumePause.
	// It goes on where it broke; a receiver that has been started anew gets the state from its beginning.
	resumeTimeout = 30 * time.Second
	resumePause   = 100 * time.Millisecond
	// abandonedAfter is when a receiver gives up a state of which nothing more comes: its sender has long done so.
	abandonedAfter = 2 * resumeTimeout
)

// incoming is the snapshot that this node is receiving: one at a time.
type incoming struct {
	inMu chanlock.Mutex
	in   *arrived
}

// arrived is a received state, or a part of it.
type arrived struct {
	from  cfs.NodeID
	index uint64
	term  uint64
	next  uint64    // piece
	heard time.Time // when the last piece came
	cut   []byte    // the beginning of a pair of which the next piece has the rest
	dir   string
	name  string
	store kv.Store
	load  *kv.Loader
	early map[uint64][]byte // pieces that have overtaken the next one
	taken atomic.Bool       // by the loop, or back from it when it ended first
	done  chan bool         // room for one: installed or not needed
}

func (a *arrived) remove() error {
	return errors.Join(a.load.Close(), a.store.Close(), hostfs.RemoveAll(filepath.Join(a.dir, a.name)))
}

// discard drops what has been received so far.
func (i *incoming) discard() error {
	i.inMu.Lock()
	defer i.inMu.Unlock()
	return i.drop()
}

// dropAbandoned drops a state that nobody goes on with.
func (i *incoming) dropAbandoned() error {
	if !i.inMu.TryLock() {
		return nil // a piece is coming
	}
	defer i.inMu.Unlock()
	if i.in == nil || time.Since(i.in.heard) < abandonedAfter {
		return nil
	}
	return i.drop()
}

func (i *incoming) drop() error {
	a := i.in
	i.in = nil
	if a == nil {
		return nil
	}
	return a.remove()
}

// serveSnapshot takes a piece. After the last one it answers when the state has
// been installed, or found not to be needed.
func (n *Node) serveSnapshot(ctx context.Context, r *wire.Request) error {
	const op = "receive snapshot"
	var req wirepb.Snapshot
	if err := r.Decode(&req); err != nil {
		return err
	}
	if r.Peer == nil || r.Peer.NodeID == 0 {
		return cfs.Errorf(op, cfs.BadRequest, "the sender is not a server")
	}
	if err := n.checkRecoveries(op, req.Recoveries); err != nil {
		return err
	}
	if err := n.checkPlainReplica(op, req.Encrypted); err != nil {
		return err
	}
	n.inMu.Lock()
	defer n.inMu.Unlock()
	if n.stopping() {
		return n.unavailable(op)
	}
	if n.disk.State() != diskmon.OK {
		return errors.Join(cfs.Errorf(op, cfs.NoSpace, "the metadata disk of node %d is full", n.cfg.NodeID), n.drop())
	}
	from := r.Peer.NodeID
	// A first piece restarts the transfer, unless it is a retry.
	if req.Piece == 0 && (req.Last || !n.in.continues(from, &req) || n.in.next != 1) {
		if err := n.receiveFirst(from, &req); err != nil {
			return cfs.E(op, cfs.KindOf(err), err)
		}
	}
	a := n.in
	if !a.continues(from, &req) || req.Piece >= a.next+maxPiecesInFlight || req.Last && req.Piece != a.next {
		return cfs.Errorf(op, cfs.Conflict, "piece %d of index %d is out of sequence", req.Piece, req.Index)
	}
	var payload []byte
	if r.Payload != nil {
		payload = r.Payload.Bytes()
	}
	err := a.receive(req.Piece, payload)
	if err == nil && req.Last {
		return n.receiveLast(ctx, a, &req, r.Peer)
	}
	if err != nil {
		return errors.Join(cfs.E(op, cfs.KindOf(err), err), n.drop())
	}
	return nil
}

func (n *Node) stopping() bool {
	select {
	case <-n.stop:
		return true
	case <-n.done:
		return true
	default:
		return false
	}
}

// receiveFirst begins a new state directory; what an earlier sender left is dropped.
func (n *Node) receiveFirst(from cfs.NodeID, req *wirepb.Snapshot) error {
	if err := n.drop(); err != nil {
		return err
	}
	name, err := nextKV(n.cfg.Dir)
	if err != nil {
		return err
	}
	store, err := n.openStore(name)
	if err != nil {
		return err
	}
	n.in = &arrived{from: from, index: req.Index, term: req.Term, dir: n.cfg.Dir, name: name, store: store, load: kv.NewLoader(store),
		early: map[uint64][]byte{}, done: make(chan bool, 1)}
	return nil
}

// continues reports whether a piece belongs to this transfer. a may be nil.
func (a *arrived) continues(from cfs.NodeID, req *wirepb.Snapshot) bool {
	return a != nil && a.from == from && a.index == req.Index && a.term == req.Term
}

// receive adds the pieces in order. It keeps an early one for later, and ignores a repeated one.
func (a *arrived) receive(piece uint64, payload []byte) error {
	if piece > a.next {
		a.early[piece] = bytes.Clone(payload)
	}
	for due := piece == a.next; due; payload, due = a.early[a.next] {
		delete(a.early, a.next)
		if err := a.add(payload); err != nil {
			return err
		}
	}
	return nil
}

// add writes the pairs that are whole with a piece.
func (a *arrived) add(payload []byte) error {
	n := len(payload) - sumBytes
	if n < 0 || binary.LittleEndian.Uint32(payload[n:]) != crc32.Checksum(payload[:n], crc32.MakeTable(crc32.Castagnoli)) {
		return cfs.Errorf("read piece", cfs.Corrupt, "checksum mismatch in piece %d", a.next)
	}
	a.next++
	a.heard = time.Now()
	a.cut = append(a.cut, payload[:n]...)
	rest, err := a.load.Add(a.cut)
	a.cut = append(a.cut[:0], rest...)
	return err
}

// receiveLast makes the state durable and lets Raft decide about it.
func (n *Node) receiveLast(ctx context.Context, a *arrived, req *wirepb.Snapshot, from *wire.Peer) error {
	const op = "install snapshot"
	m := &pb.Message{}
	err := proto.Unmarshal(req.Message, m)
	if err != nil {
		err = cfs.E(op, cfs.BadRequest, err)
	} else {
		err = n.checkMessage(m, from, true)
	}
	if err == nil {
		err = a.finish(m.GetSnapshot().GetMetadata())
	}
	if err == nil {
		v := a.store.View()
		err = errors.Join(n.enterLevel(v), v.Close())
	}
	if err == nil {
		err = durable.SyncDir(n.cfg.Dir)
	}
	if err != nil {
		return errors.Join(cfs.E(op, cfs.KindOf(err), err), n.drop())
	}
	n.in = nil // the loop's from here
	n.noteAddr(from.NodeID, req.Addr, m.GetTerm())
	n.loop.do(func() error { return n.loop.offer(a, m) })
	select {
	case <-a.done:
		return nil
	case <-n.done:
		err = n.unavailable(op)
	case <-ctx.Done():
		err = cfs.E(op, cfs.ContextKind(ctx.Err()), ctx.Err())
	}
	if a.taken.CompareAndSwap(false, true) {
		return errors.Join(err, a.remove())
	}
	return err
}

// finish makes the received state durable, and compares it with its message.
func (a *arrived) finish(m *pb.SnapshotMetadata) error {
	if err := a.load.Flush(); err != nil {
		return err
	}
	v := a.store.View()
	got, err := fsm.AppliedIndex(v)
	if err = errors.Join(err, v.Close()); err != nil {
		return err
	}
	if len(a.cut) > 0 {
		return cfs.Errorf("check snapshot", cfs.Corrupt, "the last key-value pair is truncated")
	}
	if got != a.index || m.GetIndex() != a.index || m.GetTerm() != a.term || len(m.GetConfState().GetVoters()) == 0 {
		return cfs.Errorf("check snapshot", cfs.Corrupt, "index mismatch: %d in the state, %d in the Raft message, %d in the pieces", got, m.GetIndex(), a.index)
	}
	return nil
}

// offer shows Raft the message of a received state. If Raft wants it, the next
// Ready has it; unclaimed then finds out.
func (l *loop) offer(a *arrived, m *pb.Message) error {
	if !a.taken.CompareAndSwap(false, true) {
		return nil
	}
	if l.arrived != nil { // Raft may want that one: its Ready is still to come
		l.discard(a)
		return nil
	}
	l.arrived = a
	l.step(m)
	return nil
}

// unclaimed removes a received state that Raft did not want.
func (l *loop) unclaimed() {
	if a := l.arrived; a != nil {
		l.arrived = nil
		l.discard(a)
	}
}

// discard removes a received state and tells its sender.
func (l *loop) discard(a *arrived) {
	l.n.metrics.snapshots.WithLabelValues("discarded").Inc()
	if err := a.remove(); err != nil {
		l.n.log.Warn("cannot remove a received snapshot", "dir", a.name, "err", err)
	}
	a.done <- false
}

// install puts a received state in the place of the present one: first the
// pointer, then the log's record of it. A crash in between is completed by the
// next start (finishInstall).
func (l *loop) install(snap *pb.Snapshot) (err error) {
	a, meta := l.arrived, snap.GetMetadata()
	if a == nil || meta.GetIndex() != a.index || meta.GetTerm() != a.term {
		return cfs.Errorf("install snapshot", cfs.Corrupt, "no snapshot was received for index %d", meta.GetIndex())
	}
	l.arrived = nil
	l.discardRun()
	l.backlog.entries = nil // The snapshot contains them.
	n := l.n
	defer func() {
		if n.state.name != a.name { // The directory stays, because CURRENT may name it already.
			err = errors.Join(err, a.store.Close())
		}
	}()
	l.streams, l.endStreams = renew(l.endStreams)
	if err := writeCurrent(n.cfg.Dir, &current{kv: a.name, index: a.index, term: a.term, conf: meta.GetConfState()}); err != nil {
		return err
	}
	if err := l.saveHardState(false); err != nil {
		return err
	}
	if err := l.wal.Truncate(&wal.Mark{Index: a.index, Term: a.term, Conf: meta.GetConfState()}); err != nil {
		return err
	}
	if err := l.storage.ApplySnapshot(snap); err != nil {
		return err
	}
	old := n.state.name
	if err := n.state.replace(a.store, a.name); err != nil {
		return err
	}
	if err := hostfs.RemoveAll(filepath.Join(n.cfg.Dir, old)); err != nil {
		return cfs.E("install snapshot", cfs.KindOf(err), err)
	}
	l.conf, l.applied, l.compacted, l.logBytes, l.looked = meta.GetConfState(), a.index, a.index, 0, looked{index: a.index}
	l.publishIndexes()
	if err := n.state.view(func(v kv.View) error { return n.loadMap(v) }); err != nil {
		return err
	}
	l.followRoster()
	n.metrics.snapshots.WithLabelValues("installed").Inc()
	n.log.Info("snapshot installed", "index", a.index, "term", a.term)
	a.done <- true
	return nil
}

// renew ends the streams of a store, or a leadership, that goes away.
func renew(end context.CancelFunc) (context.Context, context.CancelFunc) {
	if end != nil {
		end()
	}
	return context.WithCancel(context.Background())
}
