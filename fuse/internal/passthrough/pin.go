package passthrough

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/handover"
	"github.com/claudefs/claudefs/internal/notify"
)

// copyBytes is how much of a file is compared or copied at a time.
const copyBytes = 256 << 10

// pin is an inode's backing file. If a mapping may write to it, it has either a shadow or hashes.
// These get every change that the cluster has, so they differ from the file in unpushed data.
type pin struct {
	m    *Manager
	ino  cfs.Ino
	id   int32 // the kernel's backing ID
	slot handover.Slot
	file *filecache.File

	// These coordinate linger with callers that wait for the pin to end.
	awaited  chan struct{}   // signals that a caller is waiting
	progress notify.Notifier // fires if the pin ends, its handles change or a comparison advances

	// Guarded by inode.mu.
	users      int    // handles, and changes in progress
	handles    int    // the users that the kernel has or is about to get
	totalUsers uint64 // users so far
	lingering  bool
	modified   bool // a writer has entered, so the file may not match its key

	// order makes the cluster, the file and the shadow apply changes in the same order. It guards
	// the fields of this group.
	order      sync.Mutex
	detached   bool      // the file has no name in the cache
	writer     File      // receives pushed data
	opened     time.Time // when writer was opened; write errors count from then
	localSince time.Time // when the file began to take data that the daemon does not see
	ended      bool      // the files are closed
	truncated  bool      // the daemon has set the size since the last poll
	dropping   error     // set while a push gives its data up, for that cause

	shadow atomic.Pointer[os.File]
	hashes *blockHashes // set under write passthrough
	times  localTime    // used if hashes is set

	synced  atomic.Pointer[version] // the last version that the file has caught up with; see current
	capable atomic.Bool             // the inode has been given capabilities
	closed  atomic.Bool             // a descriptor that could write has been closed
	watched atomic.Bool             // a storeWatcher runs
	pushed  atomic.Bool             // data was pushed since the storeWatcher last committed
	locked  atomic.Bool             // a program has used locks on the file
	late    atomic.Int32            // its lateUploads
}

// needsPush reports whether programs can change the file without a request.
func (p *pin) needsPush() bool { return p.hashes != nil || p.shadow.Load() != nil }

// endingLocked reports whether a modified pin is no longer open or mapped, and only awaits its
// final push. Other mounts may have changed the inode since the last close.
func (p *pin) endingLocked() bool { return p.modified && p.handles == 0 && !p.file.InUse() }

// makeWritable removes the file from the cache. If mappable is set, it also creates the shadow.
func (p *pin) makeWritable(mappable bool) error {
	if p.m.cfg.Cache.Stalled() {
		return cfs.Errorf("open", cfs.Timeout, "the file is in use in the cache directory, whose disk does not respond")
	}
	p.order.Lock()
	defer p.order.Unlock()
	if !p.detached {
		if err := p.file.Detach(); err != nil {
			return cfs.E("open", cfs.KindOf(err), err)
		}
		p.detached = true
	}
	if !mappable || p.needsPush() {
		return nil
	}
	s, err := p.file.Shadow()
	if err != nil {
		return cfs.E("open", cfs.KindOf(err), err)
	}
	p.localSince = time.Now()
	p.shadow.Store(s)
	return nil
}

// close closes the files of a pin that has ended.
func (p *pin) close() {
	p.order.Lock()
	defer p.order.Unlock()
	p.ended = true
	err := p.m.kernel.CloseBacking(p.id)
	if s := p.shadow.Load(); s != nil {
		err = errors.Join(err, s.Close())
	}
	if err = errors.Join(err, p.closeWriter(context.WithoutCancel(p.m.ctx)), p.file.Close()); err != nil {
		p.m.cfg.Logger.Error("cannot close a passthrough file", "ino", uint64(p.ino), "err", err)
	}
}

// write writes to the cluster through f, and then to the file.
func (p *pin) write(r Request, f File, data []byte, off uint64, appending bool) (int, error) {
	if appending && p.hashes != nil { // The cluster needs the file's end.
		if err := p.push(r, 0, cfs.MaxFileSize); err != nil {
			return 0, err
		}
	}
	p.order.Lock()
	defer p.order.Unlock()
	if p.hashes == nil { // A shadow will count this write as stored, so its loss must be noticed.
		if err := p.openWriter(r); err != nil {
			return 0, err
		}
	}
	done, err := f.Write(r, data, off)
	if done == 0 {
		return 0, err
	}
	if appending {
		a, err2 := p.m.cfg.Files.GetAttr(r, p.ino)
		if err2 != nil || a.Size < uint64(done) {
			p.synced.Store(&version{})
			p.m.cfg.Logger.Warn("cannot apply an append to the cached copy: open handles will not see it", "ino", uint64(p.ino), "err", err2)
			return done, cmp.Or(err, err2)
		}
		off = a.Size - uint64(done)
	}
	if err := p.mirror(data[:done], off); err != nil {
		return 0, err
	}
	return done, err
}

// mirror applies a write that the cluster has to the file and the shadow. The shadow gets only what
// the file got, or the difference would look like a store.
func (p *pin) mirror(data []byte, off uint64) error {
	p.hashes.invalidate(off, uint64(len(data)))
	done, err := p.file.WriteAt(data, int64(off))
	p.resetTimes()
	if s := p.shadow.Load(); s != nil && done > 0 {
		_, err2 := s.WriteAt(data[:done], int64(off))
		err = errors.Join(err, err2)
	}
	return p.mirrorFailed(err)
}

// mirrorFailed handles the result of applying a change to the file. It returns err only if the next
// push would undo the change.
func (p *pin) mirrorFailed(err error) error {
	if err == nil || p.hashes != nil {
		return err
	}
	p.synced.Store(&version{})
	p.m.cfg.Logger.Error("cannot apply a change to the cached copy: open handles will not see it", "ino", uint64(p.ino), "err", err)
	return nil
}

// resize calls do, which sets the inode's size, and gives the file and the shadow that size.
func (p *pin) resize(ctx context.Context, do func() (cfs.Attr, error)) (cfs.Attr, error) {
	p.order.Lock()
	defer p.order.Unlock()
	a, err := do()
	if err != nil {
		p.hashes.invalidate(0, cfs.MaxFileSize) // A call that timed out may have taken effect.
		return a, err
	}
	if a.Size == 0 {
		p.localSince = time.Now()
	}
	if a.Size == 0 && p.writeErrorLocked() != nil {
		p.m.cfg.Logger.Info("truncation cleared a file's write-back error", "ino", uint64(p.ino), "err", p.closeWriter(ctx))
	}
	return a, p.truncate(a.Size)
}

func (p *pin) truncate(size uint64) error {
	p.truncated = p.truncated || size > 0
	// Pushing the last block again would count as a write, which removes capabilities.
	if info, err := p.file.Stat(); err != nil || uint64(info.Size()) != size {
		p.hashes.invalidate(size, cfs.MaxFileSize)
	}
	err := p.file.Truncate(int64(size))
	p.resetTimes()
	if s := p.shadow.Load(); s != nil {
		err = errors.Join(err, s.Truncate(int64(size)))
	}
	return p.mirrorFailed(err)
}

// change implements Handle.Change. It reads the result from f.
func (p *pin) change(r Request, f File, off, length uint64, do func() error) error {
	err := p.push(r, off, length)
	if p.hashes != nil { // The file will get the cluster's size.
		err = p.push(r, 0, cfs.MaxFileSize)
	}
	if err != nil {
		return err
	}
	p.order.Lock()
	defer p.order.Unlock()
	p.hashes.invalidate(off, length) // even if do fails
	if err := do(); err != nil {
		return err
	}
	a, err := p.m.cfg.Files.GetAttr(r, p.ino)
	if err != nil {
		return err
	}
	if err := p.truncate(a.Size); err != nil {
		return err
	}
	buf := make([]byte, copyBytes)
	for at, end := off, min(off+length, a.Size); at < end; {
		got, err := f.Read(r, buf[:min(copyBytes, end-at)], at)
		if err != nil || got == 0 {
			return err
		}
		if err := p.mirror(buf[:got], at); err != nil {
			return err
		}
		at += uint64(got)
	}
	return nil
}

// push gives the client the data in a range that exists only in the file.
func (p *pin) push(ctx context.Context, off, length uint64) error {
	if !p.needsPush() {
		return nil
	}
	p.order.Lock()
	defer p.order.Unlock()
	return p.pushLocked(ctx, off, length)
}

func (p *pin) pushLocked(ctx context.Context, off, length uint64) error {
	s := p.shadow.Load()
	if p.ended {
		return nil
	}
	end := off + min(length, cfs.MaxFileSize-off)
	if p.hashes != nil {
		return p.pushWritten(ctx, off, end)
	}
	part := min(copyBytes, end-off)
	got, had := make([]byte, part), make([]byte, part)
	for off < end {
		want := min(part, end-off)
		size, err := p.file.ReadAt(got[:want], int64(off))
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		old, err := s.ReadAt(had[:size], int64(off))
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		size = min(size, old)
		if err := p.pushChanged(ctx, s, got[:size], had[:size], off); err != nil || uint64(size) < want {
			return err
		}
		p.noteProgress(ctx)
		off += want
	}
	return nil
}

// noteProgress extends the timeouts of the caller and of waiters, so that they apply to each step.
func (p *pin) noteProgress(ctx context.Context) {
	if r, ok := ctx.(Request); ok {
		r.Progress()
	}
	p.progress.Notify()
}

// writeError returns the error with which the cluster has lost pushed data, or nil.
func (p *pin) writeError() error {
	p.order.Lock()
	defer p.order.Unlock()
	return p.writeErrorLocked()
}

func (p *pin) writeErrorLocked() error {
	if p.writer == nil {
		return nil
	}
	return p.m.cfg.Files.WritesLost(p.ino, p.opened)
}

func (p *pin) openWriter(ctx context.Context) (err error) {
	if p.writer == nil {
		p.opened = time.Now()
		p.writer, err = p.m.cfg.Files.Open(ctx, p.ino, syscall.O_RDWR)
	}
	return err
}

// keepOpen keeps the file open in the client from the close of a handle until the last stores of
// its mappings are pushed. The client would otherwise forget who has made them, and that they are
// fenced.
func (p *pin) keepOpen() {
	p.order.Lock()
	defer p.order.Unlock()
	if !p.ended {
		_ = p.openWriter(p.deferred(p.m.ctx, 0)) // The push tries again, and reports the error.
	}
}

func (p *pin) closeWriter(ctx context.Context) (err error) {
	if p.writer != nil {
		err, p.writer = p.writer.Close(ctx), nil
	}
	return err
}

// deferred returns the context for data that a program has already written, which a read-only site
// accepts too. An mtime of 0 means the current time.
func (p *pin) deferred(ctx context.Context, mtimeNS int64) context.Context {
	return context.WithValue(ctx, client.OriginKey{}, &client.Origin{Opened: p.localSince, Deferred: true, MtimeNS: mtimeNS, Mapped: p.watched.Load()})
}

// pushRun writes run to the cluster with an mtime, or with the current time if that is 0.
func (p *pin) pushRun(ctx context.Context, run []byte, off uint64, mtimeNS int64) error {
	if p.dropping != nil {
		p.m.cfg.SaveRefused(p.ino, run, off, p.dropping)
		return nil
	}
	deferred := p.deferred(ctx, mtimeNS)
	if err := p.openWriter(deferred); err != nil {
		return err
	}
	if p.watched.Load() {
		p.m.cfg.OnMappedWrite(p.ino)
	}
	done, err := p.writer.Write(deferred, run, off)
	p.pushed.Store(true)
	p.noteProgress(ctx)
	if !isFinalRefusal(err) {
		return err // The backing file keeps the data for the next push.
	}
	if done < len(run) {
		p.m.cfg.SaveRefused(p.ino, run[done:], off+uint64(done), err)
	}
	return nil // The other runs must follow it into the recovery file. fsync reports the loss.
}

// A pin without handles is checked for mappings after lingerFirst, and then at doubling intervals
// up to lingerMax, or lingerWritable if a mapping may write to it.
const (
	lingerFirst    = 5 * time.Millisecond
	lingerMax      = 5 * time.Second
	lingerWritable = time.Second
)

// pinCachedLocked pins an inode to its cached copy. It returns Passed, or why it did not.
func (m *Manager) pinCachedLocked(n *inode, key filecache.Key) Outcome {
	if m.cfg.Cache.Verify(key) != nil { // Get would wait.
		return Absent
	}
	f := m.cfg.Cache.Get(key)
	if f == nil {
		return Absent
	}
	return m.pinLocked(n, f)
}

// pinLocked makes f the backing file of an inode. It returns Passed, or closes f.
func (m *Manager) pinLocked(n *inode, f *filecache.File) Outcome {
	id, err := m.kernel.OpenBacking(int(f.Fd()))
	if err != nil {
		m.cfg.Logger.Warn("cannot use passthrough for a cached file", "ino", uint64(n.ino), "err", errors.Join(err, f.Close()))
		return Failed
	}
	n.pin = m.newPin(n.ino, id, f)
	return Passed
}

func (m *Manager) newPin(ino cfs.Ino, id int32, f *filecache.File) *pin {
	m.pins.Add(1)
	return &pin{m: m, ino: ino, id: id, file: f, slot: m.handleLog.AddPin(ino, id, f.File), awaited: make(chan struct{}, 1)}
}

// unpinIdleLocked ends a pin that is neither used nor mapped, unless it needs linger's final push.
func (m *Manager) unpinIdleLocked(n *inode) {
	if p := n.pin; p != nil && p.users == 0 && !p.needsPush() && !p.file.InUse() {
		m.unpinLocked(n)
	}
}

func (m *Manager) unpinLocked(n *inode) {
	p := n.pin
	n.pin = nil
	m.handleLog.Remove(p.slot)
	p.progress.Notify()
	m.pins.Add(-1)
	if p.hashes != nil {
		m.written.Add(-1)
	}
	if p.modified {
		n.changes++
		m.cfg.Cache.Drop(n.ino) // The file may have been warmed again while it was pinned.
		m.cfg.OnStalePages(n.ino)
	}
	m.startTask(p.close)
}

// linger keeps a pin without handles while it is mapped: a mapping of a backing file does not keep
// its handle open. Meanwhile the mapping sees this mount's writes, and its stores are pushed.
func (m *Manager) linger(n *inode, p *pin) {
	defer m.inodes.release(n)
	for wait, more := lingerFirst, true; more; wait = min(2*wait, lingerMax) {
		if p.needsPush() {
			wait = min(wait, lingerWritable)
		}
		stopped := !m.sleep(wait, p.awaited)
		more = false
		m.unlessFrozen(func() { more = m.checkLingering(n, p, stopped) })
	}
}

// checkLingering pushes and ends a pin that has no handle, if it is not mapped or m is stopped. It
// reports whether the pin still lingers.
func (m *Manager) checkLingering(n *inode, p *pin, stopped bool) bool {
	n.mu.Lock()
	if n.pin != p || p.users > 0 {
		p.lingering = false
		n.mu.Unlock()
		return false
	}
	idle, totalUsers := stopped || !p.file.InUse(), p.totalUsers
	n.mu.Unlock()
	if !idle {
		return true
	}
	// The push follows the check, so it includes every store through a mapping that is gone.
	if err := p.pushOrDrop(context.WithoutCancel(m.ctx)); err != nil && !isGone(err) {
		m.cfg.Logger.Error("cannot write back a passthrough file", "ino", uint64(n.ino), "err", err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.pin != p || p.totalUsers != totalUsers {
		p.progress.Notify() // Waiters must check again.
		return true
	}
	m.unpinLocked(n)
	return false
}

// awaitFinalPush waits while an inode has a pin that is ending. Progress extends r's timeout.
func (m *Manager) awaitFinalPush(r Request, ino cfs.Ino) error {
	n := m.inodes.acquire(ino)
	defer m.inodes.release(n)
	for {
		n.mu.Lock()
		m.unpinIdleLocked(n)
		p := n.pin
		if p == nil || !p.endingLocked() {
			n.mu.Unlock()
			return nil
		}
		progress := p.progress.Next()
		n.mu.Unlock()
		select {
		case p.awaited <- struct{}{}:
		default:
		}
		select {
		case <-progress:
			r.Progress()
		case <-r.Done():
			return r.Err()
		}
	}
}
