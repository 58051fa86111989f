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
)

const (
	// maxAccesses bounds the readings that the cluster has not been told of: of more the times are lost.
	maxAccesses = 64 << 10
	// tellAccessesAfter is how long they wait, lest who reads a tree waits for its times. Half of maxAccesses do not.
	tellAccessesAfter = 30 * time.Second
	// accessesPerCommand bounds the access times of one command.
	accessesPerCommand = 64
	// lastAccessesWithin bounds how long a client that ends tries to tell the rest.
	lastAccessesWithin = time.Second
)

// accesses are the times of readings that the cluster does not know yet. They are good for relatime alone: nobody
// waits for them, and a client that dies takes them with it.
type accesses struct {
	count atomic.Int64  // of at, so that who asks for attributes meets no lock where there are none
	many  chan struct{} // more wait than should
	mu    sync.Mutex
	at    map[cfs.Ino]int64
}

// note takes note of a reading.
func (s *accesses) note(i cfs.Ino, atNS int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.at == nil {
		s.at = make(map[cfs.Ino]int64)
	}
	if _, there := s.at[i]; there || len(s.at) < maxAccesses {
		s.at[i] = atNS
	}
	if s.count.Store(int64(len(s.at))); len(s.at) >= maxAccesses/2 {
		ctxsync.Signal(s.many)
	}
}

// over is attributes with what the cluster does not know yet.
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

// forget drops what is noted of an inode: somebody sets the time.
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

// told drops what the cluster has been told; a later reading of the same inode stays.
func (s *accesses) told(ops []cfs.Op) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range ops {
		if s.at[ops[i].Ino] == ops[i].Attr.AtimeNS {
			delete(s.at, ops[i].Ino)
		}
	}
	s.count.Store(int64(len(s.at)))
}

// accessed takes note that a file was read through f, the first time, where relatime wants it known.
func (f *File) accessed() {
	if f.c.cfg.NoAtime || f.n.ino.IsSnapshot() || f.flags&unix.O_NOATIME != 0 || f.accessNoted.Load() || f.accessNoted.Swap(true) {
		return
	}
	f.n.mu.Lock()
	a := f.n.overlayLocked()
	f.n.mu.Unlock()
	if now := time.Now().UnixNano(); a.AtimeDue(now) {
		f.c.local.accesses.note(f.n.ino, now)
	}
}

// tellAccesses tells the cluster of readings, many in one command.
func (c *Client) tellAccesses(ctx context.Context) {
	for batch := range slices.Chunk(c.local.accesses.pending(), accessesPerCommand) {
		ops := c.local.accesses.updates(batch)
		if len(ops) == 0 {
			continue
		}
		if _, err := c.do(ctx, cfs.Cred{}, ops...); err != nil {
			c.log.Debug("failed to update access times", "files", len(ops), "err", err)
			return
		}
		c.local.accesses.told(ops)
	}
}

// tellAccessesOften does so until the client ends.
func (c *Client) tellAccessesOften() {
	tick := time.NewTicker(tellAccessesAfter)
	defer tick.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-tick.C:
		case <-c.local.accesses.many:
		}
		c.tellAccesses(c.ctx)
	}
}
