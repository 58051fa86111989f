package raftmeta

import (
	"cmp"
	"math"
	"sync/atomic"
	"time"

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
	// While a member is catching up, they may take all but 1/retainShare of that space instead. The
	// transfer of a large state takes hours, and is in vain if the log after it is gone. This lasts
	// for catchUpGrace after the member's last progress, which covers a reboot or an election.
	catchUpGrace = 10 * time.Minute
	// catchUpNews is how long after that progress the leader tells the followers of it.
	catchUpNews = 5 * time.Second
	// maxRetainedEntries bounds the retained entries in one message. Raft builds up to
	// maxInflightMsgs messages at once, and the loop must not stall while it reads them.
	maxRetainedEntries = 32
)

// catchUp records when a member last made progress with a snapshot or with the retained log.
type catchUp struct{ at atomic.Pointer[time.Time] }

func (c *catchUp) note() { c.at.Store(new(time.Now())) }

func (c *catchUp) within(d time.Duration) bool {
	at := c.at.Load()
	return at != nil && time.Since(*at) < d
}

// watchProgress records on a leader how far all members have the log, and whether one is catching
// up.
func (l *loop) watchProgress() {
	replicated := uint64(math.MaxUint64)
	l.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		replicated = min(replicated, p.Match)
		if member := l.n.member(leaderID(id)); member != nil {
			if p.Match > member.match && p.Match < l.compacted {
				l.n.catchUp.note()
			}
			member.match = p.Match
		}
	})
	l.n.indexes.replicated.Store(replicated)
}

// releaseLog deletes the retained segments that no member needs or that take too much space. It
// runs at every tick.
func (l *loop) releaseLog() error {
	if l.mine {
		l.watchProgress()
	}
	room := l.n.disk.SpareBytes() + l.wal.RetainedBytes()
	limit := min(cmp.Or(l.n.cfg.maxRetainedBytes, maxRetainedBytes), room/retainShare)
	if l.n.catchUp.within(catchUpGrace) {
		limit = room - room/retainShare
	}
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
