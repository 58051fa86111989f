package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/internal/twogen"
)

const (
	// A run is a series of changed files with pauses below runGap. A slower program's changes would
	// not share commits.
	runGap = 250 * time.Millisecond
	// minRun is the length of a run from which its files are leased.
	minRun = 4
	// leasesPerChange is how many files may be leased for each that a run has changed.
	leasesPerChange = 16
	// disturbedFor is how long no files are leased after another client has needed one that was
	// leased in vain.
	disturbedFor = 30 * time.Second
	// maxLookedUp bounds the files whose directory is remembered, in each generation.
	maxLookedUp = 512
)

// fileLeases acquires the exclusive leases of existing files while a program changes one after
// another. Each request also asks for the files that follow in the directory.
type fileLeases struct {
	c *Client
	// serial is held across a request, so that concurrent programs do not ask for the same files.
	serial    ctxsync.Mutex
	acquiring atomic.Bool

	mu          sync.Mutex // no other lock is taken under it
	run, credit int
	lastFile    cfs.Ino
	lastChange  int64 // all times are CLOCK_BOOTTIME
	pausedUntil int64
	requested   map[cfs.Ino]int64
	lookedUp    twogen.Map[cfs.Ino, cfs.Link]
}

// noteLookup remembers the name of a file, in case its directory is not listed.
func (f *fileLeases) noteLookup(dir cfs.Ino, name string, a *cfs.Attr) {
	if f.c.cfg.WriteBehind && a.IsRegular() && a.Owner == 0 {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.lookedUp.Put(a.Ino, cfs.Link{Dir: dir, Name: name}, maxLookedUp)
	}
}

// want is called before a change of an inode, and acquires its lease if that pays.
func (f *fileLeases) want(ctx context.Context, i cfs.Ino) {
	c := f.c
	if n := c.inodes.find(i); n != nil && n.leaseOutstanding() {
		if n.speculative.Swap(false) {
			f.countChange(i)
		}
		return
	}
	if !c.mayQueueFiles() || i.IsSnapshot() || !c.exclusive.mayHold(cfs.ModeRegular) || c.exclusive.isCrowded() || c.readOnly() {
		return
	}
	a, known := c.local.attr(i)
	if known && (!a.IsRegular() || a.Nlink == 0) || !known && !f.acquiring.Load() || !f.countChange(i) || f.serial.Lock(ctx) != nil {
		return
	}
	defer f.serial.Unlock()
	if n := c.inodes.find(i); n != nil && n.leaseOutstanding() { // by the previous request
		n.speculative.Store(false)
	} else if known && f.isCandidate(i) {
		f.acquire(ctx, f.choose(ctx, i))
	}
}

// mayQueueFiles reports whether the client queues the changes that need cfs.LevelDelegations.
func (c *core) mayQueueFiles() bool {
	return c.cfg.WriteBehind && c.maps.Current().Level >= cfs.LevelDelegations
}

// countChange adds a file to the run, and reports whether that is long enough.
func (f *fileLeases) countChange(i cfs.Ino) bool {
	now := f.c.leases.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	if now-f.lastChange > int64(runGap) {
		f.run, f.credit, f.lastFile = 0, 0, 0
	}
	if i != f.lastFile {
		f.run, f.credit = f.run+1, min(f.credit+leasesPerChange, leasesPerChange*commitqueue.MaxOps)
	}
	f.lastFile, f.lastChange = i, now
	return f.run >= minRun && now >= f.pausedUntil
}

// recalled records that another client needs the exclusive lease of an inode.
func (f *fileLeases) recalled(i cfs.Ino) {
	if n := f.c.inodes.find(i); n != nil && n.speculative.Load() {
		f.pause(disturbedFor)
	}
}

func (f *fileLeases) pause(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pausedUntil = max(f.pausedUntil, f.c.leases.Now()+int64(d))
}

// isCandidate reports whether a file may be worth a request. One that was refused or recalled is
// left alone for a while.
func (f *fileLeases) isCandidate(i cfs.Ino) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !isRecent(f.requested, i, f.c.leases.Now(), coherence.IdleFile)
}

// choose returns a file and as many of its neighbors as the run has earned.
func (f *fileLeases) choose(ctx context.Context, i cfs.Ino) []cfs.Ino {
	f.mu.Lock()
	limit := min(f.credit, commitqueue.MaxOps)
	link, lookedUp := f.lookedUp.Peek(i)
	f.mu.Unlock()
	neighbors, listed := f.c.openAhead.around(i)
	if !listed && lookedUp && f.list(ctx, link, i) {
		neighbors, _ = f.c.openAhead.around(i)
	}
	files := []cfs.Ino{i}
	for _, other := range neighbors {
		if len(files) >= limit {
			break
		}
		if f.c.inodes.find(other) == nil && f.isCandidate(other) && !slices.Contains(files, other) {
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
			f.c.openAhead.listed(p)
			return true
		}
	}
	return false
}

// acquire asks for the leases of files, of which the first is needed now. Their entries stay in the
// inode table meanwhile, so that they see the results of concurrent commands.
func (f *fileLeases) acquire(ctx context.Context, files []cfs.Ino) {
	c := f.c
	s := c.sessions.Current()
	g := c.local.grant(s)
	f.acquiring.Store(true)
	defer f.acquiring.Store(false)
	var ops []cfs.Op
	var inodes []*inode
	for _, i := range files {
		if n := f.begin(i); n != nil {
			ops, inodes = append(ops, cfs.Op{Kind: cfs.OpAcquireFile, Ino: i}), append(inodes, n)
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
	f.mu.Lock()
	defer f.mu.Unlock()
	f.credit, f.lastChange = max(0, f.credit-len(inodes)), c.leases.Now()
	for _, n := range inodes {
		recordTime(&f.requested, n.ino, f.lastChange, coherence.IdleFile)
	}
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
