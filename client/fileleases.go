package client

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// disturbedFor is how long no leases are acquired in advance, after another client has needed one
// that was acquired in vain.
const disturbedFor = 30 * time.Second

// fileLeases acquires the exclusive leases of existing files while a program changes one after
// another. Each request also asks for the files that follow in the directory.
type fileLeases struct {
	c *Client
	// serial is held across a request, so that concurrent programs do not ask for the same files.
	serial    ctxsync.Mutex
	acquiring atomic.Bool
}

// want is called before a change of an inode, and acquires its lease if that pays.
func (f *fileLeases) want(ctx context.Context, i cfs.Ino) {
	c := f.c
	if n := c.inodes.find(i); n != nil && n.leaseOutstanding() {
		if n.speculative.Swap(false) {
			c.prefetcher.Changing(i, c.leases.Now())
		}
		return
	}
	if !c.mayQueueFiles() || i.IsSnapshot() || !c.exclusive.mayHold(cfs.ModeRegular) || c.exclusive.isCrowded() || c.readOnly() {
		return
	}
	a, known := c.local.attr(i)
	if known && (!a.IsRegular() || a.Nlink == 0) || !known && !f.acquiring.Load() {
		return
	}
	if !c.prefetcher.Changing(i, c.leases.Now()) || f.serial.Lock(ctx) != nil {
		return
	}
	defer f.serial.Unlock()
	if n := c.inodes.find(i); n != nil && n.leaseOutstanding() { // by the previous request
		n.speculative.Store(false)
	} else if known {
		f.acquire(ctx, f.choose(ctx, i))
	}
}

// mayQueueFiles reports whether the client queues the changes that need cfs.LevelDelegations.
func (c *core) mayQueueFiles() bool {
	return c.cfg.WriteBehind && c.maps.Current().Level >= cfs.LevelDelegations
}

// recalled records that another client needs the exclusive lease of an inode.
func (f *fileLeases) recalled(i cfs.Ino) {
	if n := f.c.inodes.find(i); n != nil && n.speculative.Load() {
		f.pause(disturbedFor)
	}
}

func (f *fileLeases) pause(d time.Duration) { f.c.prefetcher.PauseLeases(f.c.leases.Now() + int64(d)) }

// choose returns a file and as many of its neighbors as the run has earned, or nil if the file is
// not worth a request.
func (f *fileLeases) choose(ctx context.Context, i cfs.Ino) []cfs.Ino {
	p := &f.c.prefetcher
	earned, ok := p.MayLease(i, f.c.leases.Now())
	if !ok {
		return nil
	}
	neighbors, listed := p.Neighbors(i)
	if link, known := p.NameOf(i); !listed && known && f.list(ctx, link, i) {
		neighbors, _ = p.Neighbors(i)
	}
	files, now := []cfs.Ino{i}, f.c.leases.Now()
	for _, other := range neighbors {
		if len(files) >= min(earned, commitqueue.MaxOps) {
			break
		}
		if _, ok := p.MayLease(other, now); ok && f.c.inodes.find(other) == nil && !slices.Contains(files, other) {
			files = append(files, other)
		}
	}
	return files
}

// list reads the page of a directory that has a file, and reports whether it could.
func (f *fileLeases) list(ctx context.Context, l cfs.Link, i cfs.Ino) bool {
	at := metacache.PosOf(metacache.ByCookie, l.Name, i)
	for _, after := range [...]metacache.Pos{{Order: at.Order}, {Order: at.Order, Key: max(at.Key, 1) - 1}} {
		p, err := f.c.readPage(ctx, l.Dir, after, noAttrs)
		if err != nil {
			return false
		}
		if !p.More || p.End().Compare(at) >= 0 {
			f.c.prefetcher.Read(l.Dir, p)
			return true
		}
	}
	return false
}

// acquire asks for the leases of files, of which the first is needed now. Their entries stay in the
// inode table meanwhile, so that they see the results of concurrent commands.
func (f *fileLeases) acquire(ctx context.Context, files []cfs.Ino) {
	if len(files) == 0 {
		return
	}
	c := f.c
	s := c.sessions.Current()
	g := c.local.grant(s)
	f.acquiring.Store(true)
	defer f.acquiring.Store(false)
	var ops []cfs.Op
	var inodes []*inode
	var requested []cfs.Ino
	for _, i := range files {
		if n := f.begin(i); n != nil {
			ops, inodes = append(ops, cfs.Op{Kind: cfs.OpAcquireFile, Ino: i}), append(inodes, n)
			requested = append(requested, i)
		} else if i == files[0] {
			return
		}
	}
	res, err := c.do(ctx, cfs.Cred{}, ops...)
	granted := 0
	for k, n := range inodes {
		if err == nil && res[k].Attr.Ino != 0 {
			granted++
			n.reallocated.Store(true)
			c.exclusive.adopt(s, &res[k], 0, g, true)
			n.speculative.Store(k > 0 && n.holdsLease())
		}
		n.mu.Lock()
		if n.acquiring = false; err == nil && n.state.State().IsExclusive() && n.attr.Gen == res[k].Attr.Gen &&
			c.cache.HasNoXattrs(&cfs.Attr{Ino: n.ino, Gen: res[k].DirWas}) {
			n.xattrs.Store(noACLs())
		}
		n.mu.Unlock()
		c.inodes.settle(n)
	}
	if c.stats.filesAcquired.Add(uint64(granted)); granted == 0 {
		f.pause(contestedFor)
	}
	c.prefetcher.LeasesRequested(requested, c.leases.Now())
}

// begin marks a file as being acquired. It returns nil if the client is using or returning any
// lease that lets it buffer changes to the file.
func (f *fileLeases) begin(i cfs.Ino) *inode {
	c := f.c
	if c.writeBehind.policy.isRecalled(i) {
		return nil
	}
	m, unlock := c.inodes.lock(i)
	defer unlock()
	n := c.inodes.getLocked(m, i)
	n.mu.Lock()
	defer n.mu.Unlock()
	if holder, _ := n.state.RangeHolder(); holder != 0 || n.state.State().HasLease() || n.isSharedLocked() || n.isDirtyLocked() || n.gone {
		return nil
	}
	n.acquiring = true
	return n
}
