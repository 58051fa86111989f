package raftmeta

import (
	"errors"
	"math"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/wal"
)

// flush makes the present store durable.
func (s *state) flush() error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.store == nil {
		return cfs.E("flush state", cfs.Closed, nil)
	}
	return s.store.Flush()
}

// maybeCompact flushes the state in the background, and then truncates the log if that has reached
// its bounds. It also flushes at intervals, because a node that was killed cannot vote until it has
// replayed all entries since its last flush.
func (l *loop) maybeCompact() error {
	cfg, truncate := &l.n.cfg, false
	switch {
	case l.flushing, l.n.damage.holdsLog():
		return nil
	case l.applied-l.looked.index >= cfg.CompactEntries, l.logBytes-l.looked.bytes >= cfg.CompactBytes:
		truncate = true
	case l.applied-l.flushedIndex < minFlushEntries || time.Since(l.flushedAt) < flushInterval:
		return nil
	}
	applied := l.applied
	l.flushing, l.flushedIndex, l.flushedAt = true, applied, time.Now()
	l.n.background.Go(func() {
		err := l.n.state.flush()
		l.do(func() error {
			l.flushing = false
			if errors.Is(err, cfs.Closed) {
				return nil
			}
			if err != nil || !truncate {
				return err
			}
			return l.compact(applied)
		})
	})
	return nil
}

// compact truncates the log below the durable index, less a tail for voters that lag a little. The
// segments stay on disk until releaseLog deletes them.
func (l *loop) compact(durable uint64) error {
	l.looked = looked{index: l.applied, bytes: l.logBytes}
	if durable <= l.compacted {
		return nil // or a snapshot was installed meanwhile
	}
	entries, err := l.storage.Entries(l.compacted+1, durable+1, math.MaxUint64)
	if err != nil {
		return err
	}
	keep, bytes := 0, int64(0)
	for keep < len(entries) && uint64(keep) < l.n.cfg.CompactEntries/keepShare {
		n := int64(len(entries[len(entries)-1-keep].GetData()))
		if bytes+n > l.n.cfg.CompactBytes/keepShare {
			break
		}
		bytes += n
		keep++
	}
	drop := entries[:len(entries)-keep]
	if len(drop) == 0 {
		return nil
	}
	last := drop[len(drop)-1]
	truncate := l.wal.Retire
	if off := l.n.cfg.noRetention; off != nil && off.Load() {
		truncate = l.wal.Truncate
	}
	if err := truncate(&wal.Mark{Index: last.GetIndex(), Term: last.GetTerm(), Conf: l.conf}); err != nil {
		return err
	}
	if err := l.storage.Compact(last.GetIndex()); err != nil {
		return err
	}
	for _, e := range drop {
		l.logBytes -= int64(len(e.GetData()))
	}
	l.compacted, l.looked.bytes = last.GetIndex(), l.logBytes
	l.publishIndexes()
	l.n.metrics.compactions.Inc()
	l.n.log.Debug("raft log truncated", "up_to", l.compacted, "log_bytes", l.wal.SizeBytes())
	return nil
}

// publishIndexes shows the log's position to other goroutines.
func (l *loop) publishIndexes() {
	l.n.indexes.applied.Store(l.applied)
	l.n.indexes.first.Store(l.compacted + 1)
	l.n.indexes.committed.Store(max(l.hard.GetCommit(), l.applied))
	l.n.metrics.applied.Set(float64(l.applied))
}
