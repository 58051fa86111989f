package fuse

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

const (
	// copyBytes is how much of a file is compared or copied at a time.
	copyBytes = 256 << 10
)

// pin is a version of an inode that the kernel reads, and has mapped, in a file of the cache.
//
// While it lasts, what this mount changes of the inode goes to the cluster and to the file, so that all on this
// machine see it. What is stored through a shared mapping is in the file alone: with a handle that may be mapped so there is a copy of the
// file, the shadow, which gets every change that the cluster has. Where the two differ, a mapping was written.
type pin struct {
	p    *passthrough
	ino  cfs.Ino
	id   int32
	slot handover.Slot // in the handle log
	file *filecache.File

	// These coordinate linger with callers that wait for the pin to end.
	awaited chan struct{}   // signals that a caller is waiting
	moved   notify.Notifier // fires if the pin ends, its handles change or a comparison advances

	// Guarded by inodeIO.mu:
	users     int    // handles, and changes under way
	handles   int    // of users, those that the kernel has or is about to get
	entries   uint64 // users that there have been
	lingering bool
	changed   bool // a writer has entered: the file is not what its key says

	// order is held over each change, so that cluster, file and shadow get them in one sequence.
	order    sync.Mutex
	detached bool // guarded by order: the file has lost its name
	shadow   atomic.Pointer[os.File]
	written  *sums       // of one that the kernel writes by itself; else nil
	times    localTime   // used if written is set
	capable  atomic.Bool // it has been given capabilities since
	closed   atomic.Bool // a descriptor that could write has been closed
	writer   file        // guarded by order: what push writes through
	opened   time.Time   // guarded by order: when writer was, which keeps losses known
	// localSince is when the file began to take data that the daemon does not see. Guarded by order.
	localSince time.Time
	ended      bool // guarded by order: the files are closed
	trimmed    bool // guarded by order: the daemon has set the size since the last poll

	synced  atomic.Pointer[version] // the last version that the file has caught up with; see current
	watched atomic.Bool             // a storeWatcher runs
	pushed  atomic.Bool             // data was pushed since the storeWatcher last committed
	locked  atomic.Bool             // a program has used locks on the file
}

// endingLocked reports that the file was written to and that nobody has it open or mapped any more: it lasts only to be
// compared once more. Other mounts may have gone on from its last close, so it no longer says what the inode is.
func (n *pin) endingLocked() bool { return n.changed && n.handles == 0 && !n.file.InUse() }

// prepare makes the file one that may be changed; by mappings too if mapped says so.
func (n *pin) prepare(mapped bool) error {
	if n.p.cache.Stalled() {
		return cfs.Errorf("open", cfs.Timeout, "the file is in use in the cache directory, whose disk does not respond")
	}
	n.order.Lock()
	defer n.order.Unlock()
	if !n.detached {
		if err := n.file.Detach(); err != nil {
			return cfs.E("open", cfs.KindOf(err), err)
		}
		n.detached = true
	}
	if !mapped || n.written != nil || n.shadow.Load() != nil {
		return nil
	}
	s, err := n.file.Shadow()
	if err != nil {
		return cfs.E("open", cfs.KindOf(err), err)
	}
	n.localSince = time.Now()
	n.shadow.Store(s)
	return nil
}

// close ends the pin's files. Nobody uses it any more.
func (n *pin) close() {
	n.order.Lock()
	defer n.order.Unlock()
	n.ended = true
	err := n.p.kernel.CloseBacking(n.id)
	if s := n.shadow.Load(); s != nil {
		err = errors.Join(err, s.Close())
	}
	if err = errors.Join(err, n.closeWriter(context.WithoutCancel(n.p.ctx)), n.file.Close()); err != nil {
		n.p.log.Error("cannot close a passthrough file", "ino", uint64(n.ino), "err", err)
	}
}

// write writes to the cluster through f, at the end if appending, and to the file.
func (n *pin) write(r *request, f file, data []byte, off uint64, appending bool) (int, error) {
	if appending && n.written != nil { // the end is where the kernel has got to
		if err := n.push(r, 0, cfs.MaxFileSize); err != nil {
			return 0, err
		}
	}
	n.order.Lock()
	defer n.order.Unlock()
	if n.written == nil { // a shadow, of now or later, will say that the cluster has it
		if err := n.openWriter(r); err != nil {
			return 0, err
		}
	}
	done, err := f.Write(r, data, off)
	if done == 0 {
		return 0, err
	}
	if appending {
		a, err2 := n.p.fs.inodes.GetAttr(r, n.ino)
		if err2 != nil || a.Size < uint64(done) {
			n.synced.Store(&version{})
			n.p.log.Warn("cannot apply an append to the cached copy: open handles will not see it", "ino", uint64(n.ino), "err", err2)
			return done, cmp.Or(err, err2)
		}
		off = a.Size - uint64(done)
	}
	if err := n.mirror(data[:done], off); err != nil {
		return 0, err
	}
	return done, err
}

// mirror writes to file and shadow what the cluster has got. The file comes first: what did not reach it must not be
// taken for something that a mapping has changed.
func (n *pin) mirror(data []byte, off uint64) error {
	n.written.forget(off, uint64(len(data)))
	done, err := n.file.WriteAt(data, int64(off))
	n.resetTimes()
	if s := n.shadow.Load(); s != nil && done > 0 {
		_, err2 := s.WriteAt(data[:done], int64(off))
		err = errors.Join(err, err2)
	}
	return n.unmirrored(err)
}

// unmirrored is what it means for a change in the cluster that the file did not take it, if err says so: it fails where
// the next push would undo it.
func (n *pin) unmirrored(err error) error {
	if err == nil || n.written != nil {
		return err
	}
	n.synced.Store(&version{})
	n.p.log.Error("cannot apply a change to the cached copy: open handles will not see it", "ino", uint64(n.ino), "err", err)
	return nil
}

// resize carries out do, which sets the inode's size, and gives file and shadow the same.
func (n *pin) resize(ctx context.Context, do func() (cfs.Attr, error)) (cfs.Attr, error) {
	n.order.Lock()
	defer n.order.Unlock()
	a, err := do()
	if err != nil {
		n.written.forget(0, cfs.MaxFileSize) // what has timed out may have been done
		return a, err
	}
	if a.Size == 0 {
		n.localSince = time.Now()
	}
	if a.Size == 0 && n.lostLocked() != nil {
		n.p.log.Info("truncation cleared a file's write-back error", "ino", uint64(n.ino), "err", n.closeWriter(ctx))
	}
	return a, n.trim(a.Size)
}

func (n *pin) trim(size uint64) error {
	n.trimmed = n.trimmed || size > 0
	n.written.forget(size, cfs.MaxFileSize)
	err := n.file.Truncate(int64(size))
	n.resetTimes()
	if s := n.shadow.Load(); s != nil {
		err = errors.Join(err, s.Truncate(int64(size)))
	}
	return n.unmirrored(err)
}

// changing carries out do, which changes length bytes from off on in the cluster and maybe the size, and brings them from f into the file.
func (n *pin) changing(r *request, f file, off, length uint64, do func() error) error {
	err := n.push(r, off, length)
	if n.written != nil { // the size is to be the cluster's
		err = n.push(r, 0, cfs.MaxFileSize)
	}
	if err != nil {
		return err
	}
	n.order.Lock()
	defer n.order.Unlock()
	n.written.forget(off, length) // also if it fails
	if err := do(); err != nil {
		return err
	}
	a, err := n.p.fs.inodes.GetAttr(r, n.ino)
	if err != nil {
		return err
	}
	if err := n.trim(a.Size); err != nil {
		return err
	}
	buf := make([]byte, copyBytes)
	for at, end := off, min(off+length, a.Size); at < end; {
		got, err := f.Read(r, buf[:min(copyBytes, end-at)], at)
		if err != nil || got == 0 {
			return err
		}
		if err := n.mirror(buf[:got], at); err != nil {
			return err
		}
		at += uint64(got)
	}
	return nil
}

// push writes to the cluster what the kernel has written by itself, or was stored through mappings, in length bytes from off on.
func (n *pin) push(ctx context.Context, off, length uint64) error {
	s := n.shadow.Load()
	if s == nil && n.written == nil {
		return nil
	}
	n.order.Lock()
	defer n.order.Unlock()
	if n.ended {
		return nil
	}
	end := off + min(length, cfs.MaxFileSize-off)
	if n.written != nil {
		return n.pushWritten(ctx, off, end)
	}
	part := min(copyBytes, end-off)
	got, had := make([]byte, part), make([]byte, part)
	for off < end {
		want := min(part, end-off)
		size, err := n.file.ReadAt(got[:want], int64(off))
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		old, err := s.ReadAt(had[:size], int64(off))
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		size = min(size, old)
		if err := n.pushChanged(ctx, s, got[:size], had[:size], off); err != nil || uint64(size) < want {
			return err
		}
		n.gotOn(ctx)
		off += want
	}
	return nil
}

// gotOn says that a part of a push is done. A file may take longer than the mount's timeout: that counts for each part.
func (n *pin) gotOn(ctx context.Context) {
	if r, ok := ctx.(*request); ok {
		r.moved.Store(true)
	}
	n.moved.Notify()
}

// lost is why something that is in the file did not reach the cluster. That stays so until the pin ends or
// the file is emptied: no comparison would show that a program has written the same bytes again.
func (n *pin) lost() error {
	n.order.Lock()
	defer n.order.Unlock()
	return n.lostLocked()
}

func (n *pin) lostLocked() error {
	if n.writer == nil {
		return nil
	}
	return n.p.fs.WritesLost(n.ino, n.opened)
}

func (n *pin) openWriter(ctx context.Context) (err error) {
	if n.writer == nil {
		n.opened = time.Now()
		n.writer, err = n.p.fs.inodes.Open(ctx, n.ino, syscall.O_RDWR)
	}
	return err
}

func (n *pin) closeWriter(ctx context.Context) (err error) {
	if n.writer != nil {
		err, n.writer = n.writer.Close(ctx), nil
	}
	return err
}

// deferred returns the context for data that a program has already written, which a read-only site
// accepts too. An mtime of 0 means the current time.
func (n *pin) deferred(ctx context.Context, mtimeNS int64) context.Context {
	return context.WithValue(ctx, client.OriginKey{}, &client.Origin{Opened: n.localSince, Deferred: true, MtimeNS: mtimeNS})
}

// pushRun writes run to the cluster with an mtime, or with the current time if that is 0.
func (n *pin) pushRun(ctx context.Context, run []byte, off uint64, mtimeNS int64) error {
	deferred := n.deferred(ctx, mtimeNS)
	if err := n.openWriter(deferred); err != nil {
		return err
	}
	if n.watched.Load() {
		n.p.fs.warnOfSharedMapping(n.ino)
	}
	_, err := n.writer.Write(deferred, run, off)
	n.pushed.Store(true)
	n.gotOn(ctx)
	if errors.Is(err, cfs.NoSession) && n.lostLocked() != nil {
		// The run is in a recovery file, and the others must follow it. fsync reports the loss.
		return nil
	}
	return err
}
