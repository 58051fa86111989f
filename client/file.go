package client

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/dirty"
)

// File is an open handle of a regular file. Its methods may be called from any
// goroutine.
type File struct {
	c      *Client
	n      *inode
	flags  int // O_* of open(2)
	opened time.Time
	closed atomic.Bool
	// Counts of the inode's write-back errors, guarded by inode.mu: when the handle was opened, when
	// a write last reported one, and when Sync did.
	before, reported, synced uint64

	// use is what OpenedBy has said, if named is set.
	use   fileUse
	named bool

	accessNoted atomic.Bool // something was read
	mayRead     atomic.Bool // it counts in inode.readers

	history    writeHistory
	exemptFrom atomic.Pointer[uint64] // see ExemptFromQuota
}

// handle makes a handle of an inode that is referenced for it.
func (c *Client) handle(n *inode, flags int) *File {
	n.mu.Lock()
	defer n.mu.Unlock()
	f := &File{c: c, n: n, flags: flags, opened: time.Now(), before: n.errs.count, synced: n.errs.sample()}
	if c.ledger.CheckFile(n.ino) != nil {
		// The mount fails its fsync for as long as the loss lasts. An inherited error would outlast a
		// truncation through this handle.
		f.synced = n.errs.count
	}
	if f.writes() {
		n.writers++
		n.active = n.active || !opensPassively(flags)
	}
	return f
}

// Open opens a regular file as the cluster has it now; O_TRUNC empties it.
func (c *Client) Open(ctx context.Context, i cfs.Ino, flags int) (*File, error) {
	if (i.IsSnapshot() || c.readOnly() && !isDeferred(ctx)) && (flags&unix.O_ACCMODE != unix.O_RDONLY || flags&unix.O_TRUNC != 0) {
		return nil, cfs.E("open", cfs.ReadOnly, nil)
	}
	if flags&unix.O_ACCMODE != unix.O_RDONLY {
		if err := c.checkCaller(ctx); err != nil {
			return nil, err
		}
	}
	if flags&unix.O_ACCMODE != unix.O_RDONLY && !opensPassively(flags) && !isDeferred(ctx) {
		c.fileLeases.want(ctx, i)
	}
	// Known as open before the leader is asked: what this client commits while the
	// answer is on its way makes the answer old.
	f := c.handle(c.open(i), flags)
	next := c.prefetcher.Opening(i)
	err := c.removals.wait(ctx, i)
	asked := err == nil && !f.n.reopen()
	if asked {
		err = f.n.opened(ctx, next)
	}
	if err == nil && !f.writes() {
		c.prefetchAfterOpen(ctx, i, len(next) > 0, asked)
	}
	if err == nil && f.writes() { // Its writes must not count as older than an absence that is over.
		c.sessions.AwaitHeartbeat(ctx)
	}
	if err == nil && f.writes() && !isDeferred(ctx) { // The replay itself waits for deferred data.
		err = c.fences.awaitWritable(ctx, i)
	}
	if err == nil && f.writes() && f.n.refusesChanges(ctx) && !isDeferred(ctx) {
		err = cfs.E("open", cfs.ReadOnly, nil)
	}
	if err != nil {
		f.end()
		return nil, err
	}
	if flags&unix.O_TRUNC != 0 && f.writes() && f.n.size() > 0 {
		if _, err := c.SetAttr(ctx, cfs.Cred{}, i, cfs.SetSize, cfs.Attr{}); err != nil {
			f.end()
			return nil, err
		}
	}
	return f, nil
}

// opened asks for an inode's extents. One that has lost its name already, but not to a command of ours, is
// held for this session, and to be released with the last close. Others are opened ahead with it.
func (n *inode) opened(ctx context.Context, next []cfs.Ino) error {
	if _, err := n.loadExtents(ctx, 0, true, n.c.local.uncached(next, false)...); err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.attr.Nlink == 0 {
		n.orphan.Store(true)
	}
	return nil
}

// OpenNew opens a file that this client has just created, with the attributes
// that Create returned: the cluster need not be asked. Where this client does not own it, the leader
// is told that it is open.
func (c *Client) OpenNew(a cfs.Attr, flags int) *File {
	f := c.handle(c.open(a.Ino), flags|unix.O_CREAT)
	f.n.observe(a)
	f.n.setUnsynced(a.Size == 0)
	if !f.n.holdsLease() {
		f.n.register(c.ctx)
	}
	return f
}

// register tells the leader that an inode is open. That it does not is no failure: with the next epoch it hears of all.
func (n *inode) register(ctx context.Context) {
	if _, err := n.loadExtents(ctx, 0, true); err != nil && ctx.Err() == nil {
		n.c.log.Debug("failed to register an open file with the leader", "ino", uint64(n.ino), "err", err)
	}
}

// Attr is the file's attributes with what is written here.
func (f *File) Attr(ctx context.Context) (cfs.Attr, error) { return f.c.GetAttr(ctx, f.n.ino) }

// Write writes p at off, or at the end of a file opened with O_APPEND. It returns
// when the bytes are in the client's memory; with O_SYNC or O_DSYNC, or where other clients have the inode open and no range lease covers them, when they are
// durable. A failure of an earlier write to the inode, by any handle, is returned
// here, at Flush or Close, once for each handle that was open then, and at its next Sync in any case. One that no
// handle has told of is returned at the first Sync of a later one.
//
// If Write takes less than all of Deferred data, the caller must keep the rest, or pass it to
// [Client.SaveRefused].
func (f *File) Write(ctx context.Context, p []byte, off uint64) (int, error) {
	return f.write(ctx, p, off, nil)
}

// write is Write of bytes that may already be stored; see dirty.Write.
func (f *File) write(ctx context.Context, p []byte, off uint64, borrowed []cfs.Extent) (int, error) {
	from := f.origin(ctx)
	// No program would get the error from Deferred data, which would only be lost too.
	if !from.Deferred {
		if err := f.checkError(ctx, true); err != nil {
			return 0, err
		}
	}
	if err := f.c.paceWrite(ctx, len(p), from); err != nil {
		return 0, err
	}
	if f.n.ino.IsSnapshot() || !from.Deferred && f.n.refusesChanges(ctx) {
		return 0, cfs.E("write", cfs.ReadOnly, nil)
	}
	if f.c.hasQuotas() {
		if err := f.admitWrite(ctx, min(off, cfs.MaxFileSize), uint64(len(p)), from); err != nil {
			return 0, err
		}
	}
	if from.Mapped {
		f.n.noteMappedWrite(byteRange{off, off + uint64(len(p))})
	}
	at := spot{off: off, appends: f.appends(), from: from, expiry: expiryModeOf(ctx), borrowed: borrowed}
	if f.leaseRange(ctx, &at, len(p)) {
		at.placement = dirty.InLeasedRange
	}
	n, err := f.n.write(ctx, p, &at)
	if err == nil {
		err = f.finishWrite(ctx, &at)
	} else if n > 0 && !from.Deferred && f.finishWrite(ctx, &at) != nil {
		n = 0 // A short write succeeds for its bytes, so those must be as safe as any.
	}
	if at.request != nil {
		if err = f.n.endRequest(at.request, err); err != nil {
			n = 0
		}
	}
	return n, err
}

// finishWrite accepts the bytes of a write, or else waits for their commit.
func (f *File) finishWrite(ctx context.Context, at *spot) error {
	isSync := f.flags&(unix.O_SYNC|unix.O_DSYNC) != 0
	switch {
	case isSync && !at.from.Deferred:
		return cmp.Or(f.Sync(ctx), f.n.errorDuring(at))
	case isSync || at.isContended():
		// The bytes must be durable, or visible to the file's other clients, when the call returns.
	case at.from.Deferred && !at.awaited:
		if f.n.acceptWrite(at) {
			return f.commitStores(ctx, at)
		}
	case at.expiry == expiresUntilCommitted:
	case !at.isRanged() && !f.n.mayBuffer(ctx):
		// An awaited write asks too, because that is how a writer learns that it is alone again.
	case !at.awaited:
		if !at.begun || f.n.acceptWrite(at) {
			return nil
		}
	}
	if err := f.n.sync(ctx); err != nil {
		return err
	}
	if at.from.Deferred { // The error stays for the program's next call.
		return f.n.errorDuring(at)
	}
	return cmp.Or(f.checkError(ctx, true), f.n.errorDuring(at))
}

// Flush puts and commits what has been written to the inode, unless this client owns it: then others get it by
// asking. The handle tells of a failure without
// having told of it: the kernel flushes for every descriptor of the handle that is closed, also
// for those that a child process drops when it execs, and nobody sees that answer.
func (f *File) Flush(ctx context.Context) error {
	if err := f.n.closeData(ctx); err != nil {
		return err
	}
	return f.checkError(ctx, false)
}

// Unheard is the key of a context whose value is true where nobody hears of an error: a process that exits, a task in the background.
type Unheard struct{}

// checkError returns the write-back error since the handle was opened, unless it has reported that.
// If consume is set, the handle's next write or Flush does not return the error again.
func (f *File) checkError(ctx context.Context, consume bool) error {
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	e := &f.n.errs
	if !f.hasErrorLocked() {
		return nil
	}
	if e.reported = e.reported || ctx.Value(Unheard{}) != true; consume {
		f.reported = e.count
	}
	return e.err
}

func (f *File) hasErrorLocked() bool { return max(f.before, f.reported, f.synced) != f.n.errs.count }

// unreportedError returns the write-back error since the handle was opened, if no handle has
// reported it. The error stays pending.
func (f *File) unreportedError() error {
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	if f.n.errs.reported || !f.hasErrorLocked() {
		return nil
	}
	return f.n.errs.err
}

// WritesLost is why writes to a file that has been open since a time were given up since then, whoever has been told.
// A loss of locks is none.
func (c *Client) WritesLost(i cfs.Ino, since time.Time) error {
	n := c.inodes.find(i)
	if n == nil {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.errs.lost.since(since)
}

// Sync returns when all that has been written to the inode survives the loss of
// any M devices of its groups and of power everywhere. A commit is that already.
// It fails if anything was lost since the handle's last Sync, though another call has said so: as on Linux,
// nothing but its own fsync uses up what a handle that was open then has to tell there.
func (f *File) Sync(ctx context.Context) error {
	if err := f.n.sync(ctx); err != nil {
		return err
	}
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	return f.n.errs.take(&f.synced)
}

// Commit is Sync of an inode for who cannot tell anybody of a failure: who opens it next does.
func (c *Client) Commit(ctx context.Context, i cfs.Ino) error {
	n := c.inodes.find(i)
	if n == nil {
		return nil
	}
	if err := n.sync(ctx); err != nil {
		return err
	}
	return n.peekError()
}

// Close flushes as Flush does, unless the handle is for reading only, and ends the handle. The last handle of an inode that has lost
// its name lets the cluster delete it.
func (f *File) Close(ctx context.Context) error {
	if !f.closed.CompareAndSwap(false, true) {
		return cfs.E("close", cfs.Closed, nil)
	}
	var err error
	if f.writes() {
		err = f.Flush(ctx)
	}
	f.end()
	return err
}

func (f *File) writes() bool { return f.flags&unix.O_ACCMODE != unix.O_RDONLY }

func (f *File) appends() bool { return f.flags&unix.O_APPEND != 0 }

// end gives back what the handle has of its inode.
func (f *File) end() {
	f.endReads()
	n := f.n
	n.mu.Lock()
	n.pruneUsersLocked()
	if f.writes() {
		n.writers--
		n.active = n.active && n.writers > 0
	}
	if f.named {
		n.countHandleLocked(f.use, -1)
	}
	n.pruneUsersLocked()
	n.mu.Unlock()
	f.c.release(n)
}

// Allocate changes the allocation of [off, off+n) as fallocate(2) does: mode 0 and
// FALLOC_FL_KEEP_SIZE allocate, FALLOC_FL_PUNCH_HOLE makes a hole,
// FALLOC_FL_ZERO_RANGE zeros. Other modes are Unsupported.
func (f *File) Allocate(ctx context.Context, mode uint32, off, n uint64) error {
	if n == 0 {
		return cfs.E("fallocate", cfs.Invalid, nil)
	}
	ctx = f.withOrigin(ctx)
	if off > cfs.MaxFileSize || n > cfs.MaxFileSize-off {
		return cfs.E("fallocate", cfs.TooLarge, nil)
	}
	var kinds []cfs.ExtentKind
	switch mode &^ unix.FALLOC_FL_KEEP_SIZE {
	case 0:
		if off == 0 && f.deferAllocation(ctx, mode != 0, n) {
			return nil
		}
		kinds = []cfs.ExtentKind{cfs.ExtentUnwritten}
	case unix.FALLOC_FL_PUNCH_HOLE:
		if mode&unix.FALLOC_FL_KEEP_SIZE == 0 {
			return cfs.E("fallocate", cfs.Unsupported, nil)
		}
		kinds = []cfs.ExtentKind{cfs.ExtentHole}
	case unix.FALLOC_FL_ZERO_RANGE:
		kinds = []cfs.ExtentKind{cfs.ExtentHole, cfs.ExtentUnwritten}
	default:
		return cfs.E("fallocate", cfs.Unsupported, nil)
	}
	if mode&unix.FALLOC_FL_PUNCH_HOLE == 0 {
		if err := f.n.commitIfShort(ctx, n); err != nil {
			return err
		}
	}
	return f.n.settled(ctx, func() error {
		if mode&^unix.FALLOC_FL_KEEP_SIZE == 0 && n >= minRoomAsked {
			if err := f.room(ctx, n); err != nil {
				return err
			}
		}
		defer f.n.dropExtents()
		defer f.n.spend(cfs.Room{Bytes: n})
		return f.allocate(ctx, kinds, mode&unix.FALLOC_FL_KEEP_SIZE != 0, off, n)
	})
}

// minRoomAsked is how much an allocation is worth the question whether there is room for it.
const minRoomAsked = 64 << 20

// room is NoSpace where n bytes do not fit now, though all that the file has were among them. Nobody keeps them free.
func (f *File) room(ctx context.Context, n uint64) error {
	st, err := f.c.Statfs(ctx)
	if err != nil {
		return err
	}
	a, err := f.c.GetAttr(ctx, f.n.ino)
	if err == nil && n > st.FreeBytes+a.Blocks*512 {
		err = cfs.E("fallocate", cfs.NoSpace, nil)
	}
	return err
}

// allocate splits a range that has too many extents for one command.
func (f *File) allocate(ctx context.Context, kinds []cfs.ExtentKind, keep bool, off, n uint64) error {
	op := cfs.Op{Kind: cfs.OpWrite, Ino: f.n.ino, Flags: cfs.WriteDivisible, Mask: cfs.SetCtime, KeepSize: keep, CheckQuota: f.c.hasQuotas()}
	for _, k := range kinds {
		op.Extents = append(op.Extents, cfs.Extent{Off: off, Len: n, Kind: k})
	}
	_, err := f.c.change(ctx, cfs.Cred{}, op)
	if cfs.KindOf(err) != cfs.TooBig || n < 2 {
		return err
	}
	if err := f.allocate(ctx, kinds, keep, off, n/2); err != nil {
		return err
	}
	return f.allocate(ctx, kinds, keep, off+n/2, n-n/2)
}

// errNoData has an errno that no Kind has.
var errNoData = fmt.Errorf("lseek: %w", unix.ENXIO)

// Seek finds the next data (unix.SEEK_DATA) or hole (unix.SEEK_HOLE) at or after
// off, as lseek(2) does: ENXIO where there is none. The end of the file is a hole.
func (f *File) Seek(ctx context.Context, off uint64, whence int) (uint64, error) {
	if whence != unix.SEEK_DATA && whence != unix.SEEK_HOLE {
		return 0, cfs.E("lseek", cfs.Invalid, nil)
	}
	if err := f.n.flush(ctx); err != nil {
		return 0, err
	}
	a, err := f.c.GetAttr(ctx, f.n.ino)
	if err != nil {
		return 0, err
	}
	if off >= a.Size {
		return 0, errNoData
	}
	at := off
	for at < a.Size {
		x, err := f.n.extentsAt(ctx, at)
		if err != nil {
			return 0, err
		}
		for i := range x.rows {
			row := &x.rows[i]
			if row.End() <= at || row.Kind == cfs.ExtentUnwritten {
				continue
			}
			if whence == unix.SEEK_DATA {
				return min(max(at, row.Off), a.Size), nil
			}
			if row.Off > at {
				return at, nil
			}
			at = row.End()
		}
		upTo := min(a.Size, x.hi)
		if whence == unix.SEEK_HOLE && at < upTo {
			return at, nil
		}
		at = max(at, upTo)
	}
	if whence == unix.SEEK_DATA {
		return 0, errNoData
	}
	return a.Size, nil
}
