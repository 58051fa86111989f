package kernel

import (
	"context"
	"errors"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// firstDrainTimeout is how long a pause first waits for running requests. One of them may depend
// on a request that is still in the kernel, so the pause then reads again and doubles the wait.
const firstDrainTimeout = time.Second

var errUnmounted = cfs.Errorf("", cfs.Closed, "the file system was unmounted")

func isLockRequest(opcode uint32) bool { return opcode == opSetLk || opcode == opSetLkw }

// Pause returns when no request is running and none is being read. New requests wait in the
// kernel. Waits for locks are canceled without a reply, and become part of State. If Pause fails,
// d goes on serving.
//
// Lock requests stop first, while all others are still served: one that has got its lock drops
// the file's pages, and so waits for READs and WRITEs.
func (d *Dev) Pause(ctx context.Context) error {
	d.mu.Lock()
	d.deferLocks = true
	d.mu.Unlock()
	err := d.await(ctx, d.cancelLockWaitsLocked)
	for limit := firstDrainTimeout; err == nil; limit *= 2 {
		if err = d.drain(ctx, limit); err == nil {
			return nil
		}
		if ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
			err = d.setStopped(false)
			time.Sleep(firstDrainTimeout / 10)
		}
	}
	d.Unpause()
	if errors.Is(err, context.DeadlineExceeded) {
		return cfs.Errorf("", cfs.Timeout, "timed out waiting for running requests to finish")
	}
	return err
}

// await polls done with d.mu held, until it returns true.
func (d *Dev) await(ctx context.Context, done func() bool) error {
	for {
		d.mu.Lock()
		gone, ok := d.gone, done()
		d.mu.Unlock()
		switch {
		case gone:
			return errUnmounted
		case ok:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		}
		time.Sleep(workerPoll)
	}
}

// cancelLockWaitsLocked interrupts the waits for locks, and reports whether no lock request runs.
//
// If the kernel's own INTERRUPT came first, the request is not marked, and fails with EINTR. If it
// comes later, go-fuse replies EAGAIN, and the kernel repeats it until the request runs again.
func (d *Dev) cancelLockWaitsLocked() bool {
	idle := true
	for w := range d.workers {
		if w.opcode == opSetLkw && !w.canceled {
			w.canceled = interrupt(d.server, w.unique)
		}
		idle = idle && !isLockRequest(w.opcode)
	}
	return idle
}

// deferCanceled keeps a request that has failed with EINTR, if a pause was the cause. It reports
// whether it did.
func (d *Dev) deferCanceled(w *devWorker, request []byte) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case !w.canceled:
		return false
	case d.deferLocks:
		d.deferred = append(d.deferred, append([]byte(nil), request...))
	default: // The pause has failed meanwhile.
		d.spawnLocked(append([]byte(nil), request...))
	}
	return true
}

// drain stops reading, and waits until all workers have exited and the batches are empty.
//
// A thread that is blocked in read(2) on /dev/fuse ignores a close. A signal makes it restart the
// call, which then fails because of O_NONBLOCK.
func (d *Dev) drain(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := d.setStopped(true); err != nil {
		return err
	}
	return d.await(ctx, func() bool {
		if d.readers > 0 {
			signalThreads()
		}
		return d.idleLocked()
	})
}

// setStopped stops or starts reading. O_NONBLOCK belongs to the open file, so a process that
// takes the connection over inherits it, and clears it here.
func (d *Dev) setStopped(stopped bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.gone {
		return errUnmounted
	}
	if d.stopped = stopped; !stopped {
		d.spawnLocked(nil)
	}
	return os.NewSyscallError("fcntl /dev/fuse", unix.SetNonblock(d.fd, stopped))
}

// signalThreads sends SIGURG, which the runtime tolerates at any time, to each thread.
func signalThreads() {
	// If /proc is missing, the readers exit with their next requests, or the pause times out.
	threads, _ := os.ReadDir("/proc/self/task")
	for _, t := range threads {
		if tid, err := strconv.Atoi(t.Name()); err == nil {
			_ = unix.Tgkill(os.Getpid(), tid, unix.SIGURG) // The thread may have exited.
		}
	}
}

// Unpause serves the deferred lock requests, and starts reading.
func (d *Dev) Unpause() {
	d.mu.Lock()
	for _, request := range d.deferred {
		if !d.gone {
			d.spawnLocked(request)
		}
	}
	d.deferLocks, d.deferred = false, nil
	d.mu.Unlock()
	if err := d.setStopped(false); err != nil && err != errUnmounted {
		d.cfg.Logger.Error("cannot restart reading requests", "err", err)
	}
}

// Release ends a paused transport, and leaves the connection and the open files as they are.
func (d *Dev) Release() {
	d.moved = true
	close(d.ended)
}
