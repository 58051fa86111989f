package fuse

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/handover"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/cachectl"
)

const (
	// minPassBytes is the size below which the kernel's own pages serve better: see docs/dev/decisions/017-passthrough.md.
	minPassBytes = cachectl.MinFileBytes
	// maxPins bounds the backing files that are registered, and pinShare their part of the file descriptors that this process may have.
	maxPins  = handover.MaxPins
	pinShare = 4
	// lingerFirst and lingerMax are how often a backing file that has no handle any more is looked at, for the mappings
	// that it may have; lingerWritten is lingerMax where a mapping may have been written through.
	lingerFirst   = 5 * time.Millisecond
	lingerMax     = 5 * time.Second
	lingerWritten = time.Second

	// flagExec is __FMODE_EXEC of linux/fs.h, which OPEN carries: the file is to be run.
	flagExec = 0x20
)

// passReason is what became of an open of a regular file: passed through, or why not.
type passReason uint8

const (
	passedOpen     passReason = iota
	passedWriting             // for writing too
	passDirect                // for reading what a pinned inode's file is not
	passWriting               // for writing
	passAbsent                // the content of now is not in the cache
	passSmall                 // too small to gain
	passMode                  // the kernel's pages of the inode are in use
	passShared                // other mounts have it open too, and one of all may write
	passRoom                  // the cache directory or the cluster has little room
	passPrivileged            // a write would have to take set-user-ID or set-group-ID away
	passFailed                // the backing file could not be registered
	passUnable                // the kernel or the user is not able to, or there are too many
	passQuota                 // writes need admission against a quota
	passEnd
)

var passNames = [passEnd]string{"passed", "written", "direct", "writing", "absent", "small", "mode", "shared", "room", "privileged", "failed", "unable", "quota"}

// backingFiles is the part of kernel.Conn that passthrough needs.
type backingFiles interface {
	OpenBacking(fd int) (int32, error)
	CloseBacking(id int32) error
}

// passthrough lets the kernel read files that are whole in the cache directory by itself.
type passthrough struct {
	fs      *fileSystem
	kernel  backingFiles
	cache   *filecache.Cache
	log     *slog.Logger
	able    atomic.Bool // the kernel takes backing files from us
	probed  sync.Once
	writes  bool // the kernel is to write files by itself too
	pins    atomic.Int64
	written atomic.Int64 // of pins, those that the kernel writes by itself
	most    int64        // pins
	least   uint64       // bytes of a file that is passed through
	inodes  ioTable

	// Limits and buffers of fills.
	fills                           *semaphore.Weighted
	syncs, fetches, backgroundFills chan struct{}
	fetchBuffers                    sync.Pool // *[fillBytes]byte
	diskWarning, programWarning     rate.Sometimes
	releaseGrace, storeInterval     tunable

	ctx    context.Context // until the mount ends
	cancel context.CancelFunc
	wg     sync.WaitGroup

	// A handover locks background, and waits for tasks to reach 0. See passhandover.go.
	background sync.RWMutex
	moved      bool // guarded by background: the pins belong to another server
	tasks      atomic.Int64
}

func newPassthrough(fs *fileSystem, cache *filecache.Cache) *passthrough {
	p := &passthrough{fs: fs, cache: cache, log: fs.log, most: maxPins, least: minPassBytes}
	p.ctx, p.cancel = context.WithCancel(context.WithValue(context.Background(), client.Unheard{}, true))
	var lim unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &lim); err == nil {
		p.most = int64(min(lim.Cur/pinShare, maxPins))
	}
	p.fills = semaphore.NewWeighted(min(p.most, maxFills))
	p.syncs, p.fetches = make(chan struct{}, maxFillSyncs), make(chan struct{}, maxFetches)
	p.backgroundFills = make(chan struct{}, maxBackgroundFills)
	p.diskWarning.Interval, p.programWarning.Interval = time.Minute, time.Minute
	p.releaseGrace.set(releaseGrace)
	p.storeInterval.set(storeInterval)
	return p
}

// start probes, once, whether the kernel accepts backing files. Opens call it too, because they can
// arrive before Mount returns. Without backing files the cache directory is not used.
func (p *passthrough) start() { p.probed.Do(p.probe) }

func (p *passthrough) probe() {
	if p.writes { // A resumed mount may have written files even if the probe fails.
		p.wg.Go(p.writeBack)
	}
	id, err := p.kernel.OpenBacking(p.cache.Probe())
	if err == nil {
		err = p.kernel.CloseBacking(id)
	}
	switch {
	case errors.Is(err, syscall.EPERM), errors.Is(err, syscall.ENOTTY):
		err = fmt.Errorf("passthrough requires Linux 6.9 or later, and root: %w", err)
	case errors.Is(err, syscall.ELOOP):
		err = fmt.Errorf("the cache directory must not be on a stacked file system such as overlayfs or FUSE: %w", err)
	}
	if err != nil {
		p.log.Warn("passthrough is unavailable: the cache directory is disabled", "err", err)
		return
	}
	p.able.Store(true)
}

// stop ends what is in the background, when the last handle is closed.
func (p *passthrough) stop() {
	p.cancel()
	p.wg.Wait()
}

func (p *passthrough) count(why passReason) { p.fs.metrics.passed[why].Inc() }

// fallback is why a file is not to be passed through, as far as its attributes tell; passedOpen if it may be.
func (p *passthrough) fallback(a *cfs.Attr) passReason {
	switch {
	case !p.able.Load() || p.pins.Load() >= p.most:
		return passUnable
	case a.Size < p.least:
		return passSmall
	}
	return passedOpen
}

// open decides the mode of a handle that is being opened.
func (p *passthrough) open(r *request, h *openFile, flags uint32) (err error) {
	p.start()
	if flags&flagExec != 0 {
		p.awaitUnpinned(r, h.ino)
	}
	if err := p.awaitEnding(r, h.ino); err != nil {
		return err
	}
	if !h.writes() {
		return p.openReader(r, h, flags&flagExec != 0)
	}
	if h.use, err = p.openWriter(r, h.ino, flags); h.use.pin == nil || !h.canStore() || flags&syscall.O_TRUNC != 0 {
		return err
	}
	return h.use.pin.refresh(r)
}

// openReader sets the I/O mode of a read-only handle. If the file belongs in the cache and is not
// there, the handle's READs fill it.
func (p *passthrough) openReader(r *request, h *openFile, exec bool) error {
	p.awaitCopy(r, h.ino)
	var a cfs.Attr
	h.use, a = p.enterReader(r, h, exec)
	if h.use.mode == kernel.IOCached && p.fallback(&a) == passedOpen && p.cache.Fits(a.Size) && !p.cache.Has(filecache.KeyOf(&a)) {
		h.fill.Store(p.joinFill(&a))
	}
	return p.checkProgram(r, h, exec)
}

// awaitEnding waits until an inode has no pin that is ending. A comparison that gets on is no reason for a timeout.
func (p *passthrough) awaitEnding(r *request, i cfs.Ino) error {
	n := p.inodes.hold(i)
	defer p.inodes.release(n)
	for {
		n.mu.Lock()
		p.unpinIdleLocked(n)
		pin := n.pinned
		if pin == nil || !pin.endingLocked() {
			n.mu.Unlock()
			return nil
		}
		moved := pin.moved.Next()
		n.mu.Unlock()
		select {
		case pin.awaited <- struct{}{}:
		default:
		}
		select {
		case <-moved:
			r.moved.Store(true)
		case <-r.Done():
			return r.Err()
		}
	}
}

// pinLocked makes the content key the backing file of an inode that has none; passedOpen if it is.
func (p *passthrough) pinLocked(n *inodeIO, key filecache.Key) passReason {
	if p.cache.Verify(key) != nil { // Get would wait.
		return passAbsent
	}
	f := p.cache.Get(key)
	if f == nil {
		return passAbsent
	}
	return p.registerLocked(n, f)
}

// registerLocked makes a file of the cache the backing file of an inode; passedOpen if it is.
func (p *passthrough) registerLocked(n *inodeIO, f *filecache.File) passReason {
	id, err := p.kernel.OpenBacking(int(f.Fd()))
	if err != nil {
		p.log.Warn("cannot use passthrough for a cached file", "ino", uint64(n.ino), "err", errors.Join(err, f.Close()))
		return passFailed
	}
	p.pins.Add(1)
	n.pinned = &pin{p: p, ino: n.ino, id: id, file: f, awaited: make(chan struct{}, 1)}
	n.pinned.slot = p.fs.handleLog.AddPin(n.ino, id, f.File)
	return passedOpen
}

// unpinIdleLocked ends the pin of an inode that nobody uses or has mapped, at once instead of when linger next looks. One that
// may have been written through a mapping is linger's.
func (p *passthrough) unpinIdleLocked(n *inodeIO) {
	if pin := n.pinned; pin != nil && pin.users == 0 && pin.written == nil && pin.shadow.Load() == nil && !pin.file.InUse() {
		p.unpinLocked(n)
	}
}

func (p *passthrough) unpinLocked(n *inodeIO) {
	pin := n.pinned
	n.pinned = nil
	p.fs.handleLog.Remove(pin.slot)
	pin.moved.Notify()
	p.pins.Add(-1)
	if pin.written != nil {
		p.written.Add(-1)
	}
	if pin.changed {
		n.changes++
		p.cache.Drop(n.ino) // The file may have been warmed again while it was pinned.
		p.fs.pageCache.invalidate(n.ino)
	}
	p.startTask(pin.close)
}

// linger waits until nobody has a backing file mapped whose last handle is closed: the kernel lets go of a handle when a
// mapping is made. Until then the inode stays pinned, so that a write that is made here is seen by who has it mapped, and what is
// written through a mapping goes to the cluster.
func (p *passthrough) linger(n *inodeIO, pin *pin) {
	defer p.inodes.release(n)
	for wait, more := lingerFirst, true; more; wait *= 2 {
		most := lingerMax
		if pin.shadow.Load() != nil || pin.written != nil {
			most = lingerWritten
		}
		wait = min(wait, most)
		ended := !p.pause(wait, pin.awaited)
		more = false
		p.unlessFrozen(func() { more = p.checkLingering(n, pin, ended) })
	}
}

// checkLingering pushes and ends a pin that has no handle, if it is not mapped or the mount has
// ended. It reports whether the pin still lingers.
func (p *passthrough) checkLingering(n *inodeIO, pin *pin, ended bool) bool {
	n.mu.Lock()
	if n.pinned != pin || pin.users > 0 {
		pin.lingering = false
		n.mu.Unlock()
		return false
	}
	idle, entries := ended || !pin.file.InUse(), pin.entries
	n.mu.Unlock()
	if !idle {
		return true
	}
	// The push follows the check, so it includes every store through a mapping that is gone.
	err := pin.push(context.WithoutCancel(p.ctx), 0, cfs.MaxFileSize)
	if err != nil && cfs.KindOf(gone(err)) != cfs.Stale {
		p.log.Error("cannot write back a passthrough file", "ino", uint64(n.ino), "err", err)
	}
	return !p.unpinUnused(n, pin, entries)
}

// unpinUnused ends a pin, if nobody has used it since entries.
func (p *passthrough) unpinUnused(n *inodeIO, pin *pin, entries uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.pinned != pin || pin.entries != entries {
		pin.moved.Notify() // who waits for it asks again
		return false
	}
	p.unpinLocked(n)
	return true
}

// pause waits for d, or for sooner, which may be nil; false when the mount ends.
func (p *passthrough) pause(d time.Duration, sooner <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-sooner:
	case <-p.ctx.Done():
		return false
	}
	return true
}

// resizing carries out a change of an inode's size that comes without a handle, or before there is one.
func (p *passthrough) resizing(r *request, i cfs.Ino, do func() (cfs.Attr, error)) (cfs.Attr, error) {
	if err := p.awaitEnding(r, i); err != nil {
		return cfs.Attr{}, err
	}
	u, err := p.enterWriter(i, syscall.O_WRONLY)
	if err != nil {
		return cfs.Attr{}, err
	}
	defer p.leave(u)
	if u.pin == nil {
		p.cache.Drop(i)
		return do()
	}
	return u.pin.resize(r, do)
}

// What follows is for the file system's requests, and does without a cache directory what is done without one.

// enter decides how a handle that is being opened is read and written.
func (fs *fileSystem) enter(r *request, h *openFile, flags uint32, out *gofuse.OpenOut) (err error) {
	if fs.pass == nil {
		h.use = use{mode: fs.unpinned(h.ino, h.flags)}
	} else {
		err = fs.pass.open(r, h, flags)
	}
	h.use.countHandle(1)
	h.watchStores()
	h.use.tell(out)
	return err
}

// enterNew is enter for a file that has just been made.
func (fs *fileSystem) enterNew(r *request, h *openFile, mode uint32, out *gofuse.OpenOut) {
	if fs.pass == nil {
		h.use = use{mode: fs.unpinned(h.ino, h.flags)}
	} else {
		h.use = fs.pass.enterNew(r, h, mode)
	}
	h.use.countHandle(1)
	h.watchStores()
	h.use.tell(out)
}

// leave ends what enter began, when the file is closed.
func (fs *fileSystem) leave(h *openFile) {
	if fs.pass != nil {
		h.fill.Load().leave()
		fs.pass.leaveHandle(h.use, h)
	}
}

// resizing carries out do, which sets the size of an inode.
func (fs *fileSystem) resizing(r *request, i cfs.Ino, do func() (cfs.Attr, error)) (cfs.Attr, error) {
	defer fs.giving.resized(i)
	if err := fs.giving.resizing(r, i); err != nil {
		return cfs.Attr{}, err
	}
	if fs.pass == nil {
		return do()
	}
	return fs.pass.resizing(r, i, do)
}

// touch has what is in the cache directory of h's inode forgotten, since it is going to change.
func (fs *fileSystem) touch(h *openFile) {
	if fs.pass != nil && h.changed.CompareAndSwap(false, true) {
		fs.pass.cache.Drop(h.ino)
	}
}

// write is a WRITE through h by f, which appends or not.
func (fs *fileSystem) write(r *request, h *openFile, f file, data []byte, in *gofuse.WriteIn) (int, error) {
	if h.use.pin == nil {
		fs.touch(h)
		return f.Write(r, data, in.Offset)
	}
	return h.use.pin.write(r, f, data, in.Offset, in.Flags&syscall.O_APPEND != 0)
}

// changing carries out do, which changes length bytes of h's inode from off on and maybe its size.
func (fs *fileSystem) changing(r *request, h *openFile, off, length uint64, do func() error) error {
	if h.use.pin == nil {
		fs.touch(h)
		return do()
	}
	return h.use.pin.changing(r, h.file, off, length, do)
}

// stored brings to the cluster what was stored through mappings in length bytes of h's inode from off on, where the kernel did not
// do that.
func (h *openFile) stored(ctx context.Context, off, length uint64) error {
	if h.use.pin == nil {
		return nil
	}
	return h.use.pin.push(ctx, off, length)
}

// lost is that of the pin of h's inode, if it has one.
func (h *openFile) lost() error {
	if h.use.pin == nil {
		return nil
	}
	return h.use.pin.lost()
}
