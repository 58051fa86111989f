package client

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/use"
)

const (
	// maxAccesses bounds the uncommitted access times. Further ones are dropped, which is reported.
	maxAccesses = 64 << 10
	// commitAccessesEvery is how long they wait, so that reading a tree does not wait for commits.
	// Half of maxAccesses are committed at once.
	commitAccessesEvery = 30 * time.Second
	// accessesPerCommand bounds the access times of one command.
	accessesPerCommand = 64
	// lastAccessesWithin bounds how long a client that ends tries to commit the rest.
	lastAccessesWithin = time.Second
	// renewAccessesEvery is the interval at which files that stay open count as read again.
	renewAccessesEvery = time.Hour
)

// accesses has the access times that are not committed yet. No call waits for them.
type accesses struct {
	count atomic.Int64  // len(at), so that a stat takes no lock if there are none
	many  chan struct{} // signaled when half of maxAccesses are waiting
	mu    sync.Mutex
	at    map[cfs.Ino]int64
}

// note records a read, and reports whether there was room for it.
func (s *accesses) note(i cfs.Ino, atNS int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.at == nil {
		s.at = make(map[cfs.Ino]int64)
	}
	old, known := s.at[i]
	if !known && len(s.at) >= maxAccesses {
		return false
	}
	s.at[i] = max(old, atNS)
	s.count.Store(int64(len(s.at)))
	if len(s.at) >= maxAccesses/2 {
		ctxsync.Signal(s.many)
	}
	return true
}

// over returns attributes with the uncommitted access time.
func (s *accesses) over(a cfs.Attr) cfs.Attr {
	if s.count.Load() == 0 {
		return a
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if at, there := s.at[a.Ino]; there && a.AtimeDue(at) {
		a.AtimeNS = at
	}
	return a
}

// forget drops an inode's access time, because a program sets it.
func (s *accesses) forget(i cfs.Ino) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.at, i)
	s.count.Store(int64(len(s.at)))
}

// pending returns the inodes that have a new access time. They are sorted, so that the servers
// update neighboring rows together.
func (s *accesses) pending() []cfs.Ino {
	s.mu.Lock()
	inos := slices.Collect(maps.Keys(s.at))
	s.mu.Unlock()
	slices.Sort(inos)
	return inos
}

// updates returns the operations for those of the inodes that are still pending.
func (s *accesses) updates(inos []cfs.Ino) (ops []cfs.Op) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range inos {
		if at, ok := s.at[i]; ok {
			ops = append(ops, cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetRelatime, Attr: cfs.Attr{AtimeNS: at}})
		}
	}
	return ops
}

// committed drops the times of the operations. A later read of the same inode stays.
func (s *accesses) committed(ops []cfs.Op) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range ops {
		if s.at[ops[i].Ino] == ops[i].Attr.AtimeNS {
			delete(s.at, ops[i].Ino)
		}
	}
	s.count.Store(int64(len(s.at)))
}

// MayRead declares that the front end may serve reads of the handle from its own caches. The file
// then counts as read when the handle ends, so that fstat(2) does not show a read that never was.
func (f *File) MayRead() {
	if !f.mayRead.Load() && f.recordsReads() && !f.mayRead.Swap(true) {
		f.n.readers.Add(1)
	}
}

func (f *File) recordsReads() bool {
	f.c.use.assumeRoot()
	return !f.c.cfg.NoAtime && !f.n.ino.IsSnapshot() && f.flags&unix.O_NOATIME == 0
}

// accessed records the first read through a handle.
func (f *File) accessed() {
	if f.accessNoted.Load() || f.accessNoted.Swap(true) {
		return
	}
	f.MayRead()
	if f.mayRead.Load() {
		f.n.noteRead(time.Now(), false)
	}
}

// endReads records the reads that a handle may have served unseen. It must precede the release of
// the inode, so that a purge finds the file either open or read.
func (f *File) endReads() {
	if !f.mayRead.Load() {
		return
	}
	f.n.readers.Add(-1)
	if now := time.Now(); now.Sub(f.opened) >= renewAccessesEvery {
		f.n.noteRead(now, true)
	} else if !f.accessNoted.Load() {
		// With the time of the open, a program that has restored the access time since keeps it.
		f.n.noteRead(f.opened, f.writes())
	}
}

// noteRead records a read if relatime asks for that. If the read is only possible, it counts just
// for a file that has been neither read nor changed for a day. That spares the times which a program
// has just set, and the verifier that an exclusive create over NFS keeps in them.
func (n *inode) noteRead(at time.Time, onlyPossible bool) {
	n.mu.Lock()
	a := n.overlayLocked()
	n.mu.Unlock()
	a.Ino = n.ino
	n.c.noteRead(a, at, onlyPossible)
}

func (c *Client) noteRead(a cfs.Attr, at time.Time, onlyPossible bool) {
	a = c.local.accesses.over(a) // An earlier read counts before its commit too.
	ns := c.sessions.Dates.NS(at)
	if c.cfg.NoAtime || !a.AtimeDue(ns) || onlyPossible && ns-max(a.AtimeNS, a.CtimeNS) < int64(use.Relatime) {
		return
	}
	if !c.local.accesses.note(a.Ino, ns) {
		c.use.noteDropped()
	}
}

// commitAccesses commits the access times, many in one command, and reports whether it could.
func (c *Client) commitAccesses(ctx context.Context) bool {
	for batch := range slices.Chunk(c.local.accesses.pending(), accessesPerCommand) {
		ops := c.local.accesses.updates(batch)
		if len(ops) == 0 {
			continue
		}
		if _, err := c.do(ctx, cfs.Cred{}, ops...); err != nil {
			c.log.Debug("failed to update access times", "files", len(ops), "err", err)
			return false
		}
		c.local.accesses.committed(ops)
	}
	return true
}

// commitLastAccesses commits the access times of a client that ends, or reports them as dropped.
func (c *Client) commitLastAccesses(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, lastAccessesWithin)
	defer cancel()
	c.renewAccesses()
	ok := c.commitAccesses(ctx)
	if !ok {
		c.use.noteDropped()
	}
	return ok
}

// renewAccesses counts the files that are open for reading as read.
func (c *Client) renewAccesses() {
	for _, n := range c.inodes.all() {
		if n.readers.Load() > 0 {
			n.noteRead(time.Now(), true)
		}
	}
}

// runAccessCommits commits access times until the client ends.
func (c *Client) runAccessCommits() {
	commit, renew := time.NewTicker(commitAccessesEvery), time.NewTicker(renewAccessesEvery)
	defer commit.Stop()
	defer renew.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-renew.C:
			c.renewAccesses()
		case <-commit.C:
		case <-c.local.accesses.many:
		}
		c.commitAccesses(c.ctx)
	}
}
