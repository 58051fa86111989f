package iopath

import (
	"cmp"
	"errors"
	"io"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// NewEngine returns a Ring, or a Blocking engine if io_uring is unavailable. It logs the reason for
// a fallback to cfg.Logger. There is no fallback if cfg.Commands is set.
func NewEngine(cfg RingConfig) (Engine, error) {
	ring, err := NewRing(cfg)
	switch {
	case err == nil:
		return ring, nil
	case cfg.Commands || cfs.KindOf(err) != cfs.Unsupported:
		return nil, err
	}
	if cfg.Logger != nil {
		cfg.Logger.Warn("io_uring is unavailable: falling back to pread and pwrite", "reason", whyNoRing(err), "err", err)
	}
	return NewBlocking(cfg.Entries), nil
}

// whyNoRing returns the likely cause of an error from NewRing.
func whyNoRing(err error) string {
	switch {
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES):
		return "denied by a seccomp filter, the sysctl kernel.io_uring_disabled or a security module"
	case errors.Is(err, unix.ENOSYS):
		return "not built into the kernel, or hidden by a seccomp filter"
	case errors.Is(err, unix.ENOMEM):
		return "out of memory, or RLIMIT_MEMLOCK is too low"
	}
	return "the kernel could not set up a ring"
}

// Blocking is an Engine that uses pread, pwrite and fdatasync. Each call occupies a thread, and the
// transfers of a batch run one after another.
type Blocking struct {
	running chan struct{} // semaphore for calls in the kernel, and thus for threads

	closing sync.RWMutex // read-locked by every call, so that Close waits for them
	closed  bool

	mu  sync.Mutex // taken after closing
	fds map[int32]bool
}

var _ Engine = (*Blocking)(nil)

// NewBlocking returns an engine that runs at most maxCalls calls at once. If maxCalls is 0, the
// limit is DefaultRingEntries.
func NewBlocking(maxCalls int) *Blocking {
	return &Blocking{running: make(chan struct{}, cmp.Or(maxCalls, DefaultRingEntries)), fds: map[int32]bool{}}
}

// begin admits a call and reports whether the engine is open. If it is, the caller must call end.
func (b *Blocking) begin() bool {
	b.closing.RLock()
	if b.closed {
		b.closing.RUnlock()
		return false
	}
	b.running <- struct{}{}
	return true
}

func (b *Blocking) end() {
	<-b.running
	b.closing.RUnlock()
}

// RegisterFile duplicates f's descriptor; see Engine.
func (b *Blocking) RegisterFile(f *os.File) (File, error) {
	op := "register " + f.Name()
	conn, err := f.SyscallConn()
	if err != nil || !b.begin() {
		return File{}, cfs.E(op, cfs.Closed, err)
	}
	defer b.end()
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.fds) == maxFiles {
		return File{}, cfs.Errorf(op, cfs.Overloaded, "too many registered files (limit %d)", maxFiles)
	}
	var dup int
	var dupErr error
	if err := conn.Control(func(fd uintptr) { dup, dupErr = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) }); err != nil {
		return File{}, cfs.E(op, cfs.Closed, err)
	}
	if dupErr != nil {
		return File{}, cfs.E(op, cfs.KindOf(dupErr), dupErr)
	}
	b.fds[int32(dup)] = true
	return File{name: f.Name(), fd: int32(dup), slot: -1, polled: -1}, nil
}

// UnregisterFile closes the duplicate; see Engine.
func (b *Blocking) UnregisterFile(f File) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.fds[f.fd] {
		return nil // Close has closed it
	}
	delete(b.fds, f.fd)
	if err := unix.Close(int(f.fd)); err != nil {
		return cfs.E("unregister "+f.name, cfs.KindOf(err), err)
	}
	return nil
}

// Read fills p from off; see Engine.
func (b *Blocking) Read(f File, p []byte, off int64) (int, error) {
	if !b.begin() {
		return 0, refused(describe(opRead, f, off), unix.ESHUTDOWN)
	}
	defer b.end()
	return transferAll(opRead, f, Transfer{P: p, Off: off})
}

// ReadMany reads a batch; see Engine.
func (b *Blocking) ReadMany(f File, ops []ReadOp) error { return b.many(opRead, f, ops) }

// WriteMany writes a batch; see Engine.
func (b *Blocking) WriteMany(f File, ops []WriteOp) error { return b.many(opWrite, f, ops) }

func (b *Blocking) many(code uint8, f File, ops []Transfer) error {
	if len(ops) == 0 {
		return nil
	}
	if !b.begin() {
		return refused(describe(code, f, ops[0].Off), unix.ESHUTDOWN)
	}
	defer b.end()
	var first error
	needsSync := false
	for _, op := range ops {
		_, err := transferAll(code, f, op)
		if err == io.EOF {
			err = cfs.E(describe(code, f, op.Off), cfs.IO, io.ErrUnexpectedEOF)
		}
		if first == nil {
			first = err
		}
		needsSync = needsSync || code == opWrite && op.Sync
	}
	if needsSync {
		first = cmp.Or(first, fdatasync(f))
	}
	return first
}

// transferAll repeats pread or pwrite until op is complete, and returns the bytes transferred.
func transferAll(code uint8, f File, op Transfer) (int, error) {
	call := unix.Pread
	if code == opWrite {
		call = unix.Pwrite
	}
	for done := 0; ; {
		n, err := call(int(f.fd), op.P, op.Off)
		op.res = int32(n)
		if errno, failed := err.(syscall.Errno); failed {
			op.res = -int32(errno)
		}
		n, over, err := op.outcome(code, f)
		if done += n; over {
			return done, err
		}
		op = op.rest(n)
	}
}

// Fdatasync flushes f's data and, on a block device, its cache; see Engine.
func (b *Blocking) Fdatasync(f File) error {
	if !b.begin() {
		return refused(describe(opFsync, f, 0), unix.ESHUTDOWN)
	}
	defer b.end()
	return fdatasync(f)
}

func fdatasync(f File) error {
	for {
		errno, failed := unix.Fdatasync(int(f.fd)).(syscall.Errno)
		if !failed {
			return nil
		}
		if errno != unix.EINTR {
			return refused(describe(opFsync, f, 0), errno)
		}
	}
}

// Close waits for running calls and closes the registered files. Later calls fail with Closed.
func (b *Blocking) Close() error {
	b.closing.Lock()
	defer b.closing.Unlock()
	b.closed = true
	b.mu.Lock()
	defer b.mu.Unlock()
	var first error
	for fd := range b.fds {
		if err := unix.Close(int(fd)); err != nil && first == nil {
			first = cfs.E("close engine", cfs.IO, err)
		}
	}
	clear(b.fds)
	return first
}
