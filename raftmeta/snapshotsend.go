package raftmeta

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// present describes the applied state for Raft.
func (l *loop) present() *pb.Snapshot { return l.snapshotAt(l.applied) }

// snapshotAt describes the state at an index that has the current membership.
func (l *loop) snapshotAt(index uint64) *pb.Snapshot {
	term, err := l.storage.Term(index)
	if err != nil {
		panic(raftPanic("cannot read the term of the applied index: " + err.Error()))
	}
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{ConfState: l.conf, Index: new(index), Term: new(term)}}
}

// sendSnapshot streams the applied state to a member, followed by Raft's message. The state may be
// newer than the one that Raft asked for, so the message gets its position.
func (l *loop) sendSnapshot(p *peer, m *pb.Message) {
	s, start := &stream{addr: p.addr}, time.Now()
	l.startStream(s, proto.CloneOf(m), func(err error) {
		outcome, label := raft.SnapshotFinish, "sent"
		if err != nil {
			outcome, label = raft.SnapshotFailure, "send_failed"
		}
		l.n.metrics.snapshots.WithLabelValues(label).Inc()
		l.n.log.Info("snapshot transfer ended", "to", p.id, "index", s.head.Index, "pieces", s.head.Piece, "took", time.Since(start), "err", err)
		l.do(func() error {
			if s.ctx.Err() != nil { // Raft no longer tracks this transfer.
				return nil
			}
			l.raft.ReportSnapshot(uint64(p.id), outcome)
			return nil
		})
	})
}

// startStream sends the present state and then m in the background, and passes the result to done.
func (l *loop) startStream(s *stream, m *pb.Message, done func(error)) {
	st := &l.n.state
	st.mu.RLock() // The store must not be replaced before the stream ends.
	view := st.store.View()
	// The view is ahead of l.applied if the apply thread has just stored a run.
	index, err := fsm.AppliedIndex(view)
	m.Snapshot = l.snapshotAt(max(index, l.applied))
	position := m.Snapshot.Metadata
	s.n, s.ctx = l.n, l.streams
	s.head = wirepb.Snapshot{Index: position.GetIndex(), Term: position.GetTerm(), Recoveries: l.n.recoveries, Encrypted: l.n.encrypted()}
	l.n.background.Go(func() {
		if err == nil {
			err = s.run(view, m)
		}
		err = errors.Join(err, view.Close())
		st.mu.RUnlock()
		done(err)
	})
}

// stream is an outgoing snapshot. It sends the first and the last piece alone, and of the others as
// many at once as the receiver's window allows.
type stream struct {
	n    *Node
	addr string
	ctx  context.Context
	head wirepb.Snapshot // of the next piece
	buf  []byte
	// deliver, if set, takes each piece in place of the server at addr.
	deliver func(*wirepb.Snapshot, []byte) error

	window   int          // 0 until the receiver has named one
	inFlight []chan error // the results of pieces, oldest first
}

func (s *stream) run(view kv.View, m *pb.Message) error {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	err := view.Scan(nil, nil, func(k, v []byte) (bool, error) {
		s.buf = kv.AppendPair(s.buf, k, v)
		for len(s.buf) > pieceBytes-sumBytes {
			if err := s.flush(ctx); err != nil {
				return false, err
			}
		}
		return true, nil
	})
	if err != nil {
		cancel()
	}
	for len(s.inFlight) > 0 {
		err = cmp.Or(err, s.awaitOldest())
	}
	if err != nil {
		return err
	}
	if s.head.Message, err = proto.Marshal(m); err != nil {
		return err
	}
	s.head.Last, s.head.Addr = true, s.n.ownAddr()
	return s.flush(ctx)
}

func (s *stream) awaitOldest() error {
	err := <-s.inFlight[0]
	s.inFlight = s.inFlight[1:]
	return err
}

// flush sends the next piece of the buffer. The error may be that of an earlier piece.
func (s *stream) flush(ctx context.Context) error {
	n := min(len(s.buf), pieceBytes-sumBytes)
	head, piece := proto.CloneOf(&s.head), append(make([]byte, 0, n+sumBytes), s.buf[:n]...)
	piece = binary.LittleEndian.AppendUint32(piece, crc32.Checksum(piece, crc32.MakeTable(crc32.Castagnoli)))
	s.buf = append(s.buf[:0], s.buf[n:]...)
	s.head.Piece++
	switch {
	case s.deliver != nil:
		return s.deliver(head, piece)
	case s.window <= 1 || head.Last:
		window, err := s.send(ctx, head, piece)
		s.window = min(window, maxPiecesInFlight)
		return err
	case len(s.inFlight) == s.window:
		if err := s.awaitOldest(); err != nil {
			return err
		}
	}
	result := make(chan error, 1)
	s.inFlight = append(s.inFlight, result)
	go func() {
		_, err := s.send(ctx, head, piece)
		result <- err
	}()
	return nil
}

// send sends one piece, and returns the receiver's window. It retries after a broken connection or
// a late reply, because the receiver ignores a piece that it has already.
func (s *stream) send(ctx context.Context, head *wirepb.Snapshot, piece []byte) (window int, err error) {
	timeout := pieceTimeout
	if head.Last {
		timeout = installTimeout
	}
	var reply wirepb.SnapshotReply
	call := func() error {
		_, err := s.n.cfg.Pool.Call(wire.WithStallTimeout(ctx, timeout), s.addr, wire.OpSnapshot, head, [][]byte{piece}, &reply, nil)
		return err
	}
	err = call()
	for begun := time.Now(); isResumable(err) && ctx.Err() == nil && !head.Last && time.Since(begun) < resumeTimeout; {
		ctxtime.Sleep(ctx, resumePause)
		s.n.metrics.snapshots.WithLabelValues("resumed").Inc()
		err = call()
	}
	if err == nil {
		s.n.catchUp.note()
	}
	return int(reply.Window), err
}

func isResumable(err error) bool {
	switch cfs.KindOf(err) {
	case cfs.Unavailable, cfs.Timeout, cfs.Closed, cfs.IO:
		return true
	}
	return false
}
