package raftmeta

import (
	"math"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// Compaction bounds the log in memory. While a member lags, every replica also retains the
// compacted segments on disk, because any of them may be the leader when that member returns. The
// leader tells the followers how far all members have the log.

const (
	// maxRetainedBytes bounds the retained segments.
	maxRetainedBytes = 32 << 30
	// They also take at most 1/retainShare of the disk space that would be free without them.
	retainShare = 4
	// maxRetainedEntries bounds the retained entries in one message. Raft builds up to
	// maxInflightMsgs messages at once, and the loop must not stall while it reads them.
	maxRetainedEntries = 32
)

// releaseLog deletes the retained segments that no member needs or that take too much space. It
// runs at every tick.
func (l *loop) releaseLog() error {
	if l.mine {
		replicated := uint64(math.MaxUint64)
		l.raft.WithProgress(func(_ uint64, _ raft.ProgressType, p tracker.Progress) {
			replicated = min(replicated, p.Match)
		})
		l.n.indexes.replicated.Store(replicated)
	}
	limit := min(maxRetainedBytes, (l.n.disk.SpareBytes()+l.wal.RetainedBytes())/retainShare)
	err := l.wal.Release(l.n.indexes.replicated.Load(), limit)
	l.n.metrics.retainedBytes.Set(float64(l.wal.RetainedBytes()))
	return err
}

// FirstIndex implements raft.Storage. The first readable entry on disk only provides its term.
func (s *storage) FirstIndex() (uint64, error) {
	first, err := s.MemoryStorage.FirstIndex()
	if onDisk, ok := s.wal.Readable(); ok {
		first = min(first, onDisk+1)
	}
	return first, err
}

// Term implements raft.Storage.
func (s *storage) Term(index uint64) (uint64, error) {
	term, err := s.MemoryStorage.Term(index)
	if err == raft.ErrCompacted {
		if term, ok := s.wal.Term(index); ok {
			return term, nil
		}
	}
	return term, err
}

// Entries implements raft.Storage. If a retained segment is unreadable, Raft sends a snapshot.
func (s *storage) Entries(lo, hi, maxBytes uint64) ([]*pb.Entry, error) {
	entries, err := s.MemoryStorage.Entries(lo, hi, maxBytes)
	if _, retained := s.wal.Term(lo); err != raft.ErrCompacted || !retained {
		return entries, err
	}
	if entries, err = s.wal.Entries(lo, min(hi, lo+maxRetainedEntries), maxBytes); err != nil {
		s.log.Warn("cannot read the retained raft log; a lagging member needs a snapshot", "err", err)
		return nil, raft.ErrCompacted
	}
	return entries, nil
}
