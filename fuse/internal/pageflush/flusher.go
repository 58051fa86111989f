package pageflush

import (
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxPending bounds the requests in progress, each of which has a thread in the helper.
	maxPending = 256
	// restartAfter is the pause after a helper has failed.
	restartAfter = time.Minute
)

// ErrUnavailable means that no helper can take the request.
var ErrUnavailable = errors.New("no helper process for writing back pages")

// Flusher runs the helper of one mount. It is safe for concurrent use.
type Flusher struct {
	mount func() (point, dev string)
	log   *slog.Logger
	pid   atomic.Int64 // of the helper, or 0

	mu       sync.Mutex
	requests io.WriteCloser // nil unless the helper runs
	pending  map[uint64]chan error
	lastID   uint64
	started  time.Time
	closed   bool
}

// New returns a Flusher, and starts no process yet. When it does, mount returns the mount point and
// its device number as major:minor.
func New(mount func() (point, dev string), log *slog.Logger) *Flusher {
	return &Flusher{mount: mount, log: log, pending: map[uint64]chan error{}}
}

// Prepare starts the helper in the background, so that a later Flush need not wait for that.
func (f *Flusher) Prepare() {
	if f.pid.Load() == 0 {
		go func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.startLocked()
		}()
	}
}

func (f *Flusher) startLocked() {
	if f.requests != nil || f.closed || !f.started.IsZero() && time.Since(f.started) < restartAfter {
		return
	}
	f.started = time.Now()
	point, dev := f.mount()
	cmd := &exec.Cmd{Path: "/proc/self/exe", Args: []string{helperName, point, dev}, Dir: "/", Env: []string{"GOMAXPROCS=1"}}
	requests, inErr := cmd.StdinPipe()
	replies, outErr := cmd.StdoutPipe()
	err := errors.Join(inErr, outErr)
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		f.log.Info("cannot start the helper that writes back mappings: their pages are dropped instead", "err", err)
		return
	}
	f.requests = requests
	f.pid.Store(int64(cmd.Process.Pid))
	go func() {
		f.receive(replies)
		_ = cmd.Wait() // Its requests have failed already.
	}()
}

// receive delivers replies until the helper ends, and then fails the other requests.
func (f *Flusher) receive(replies io.Reader) {
	for {
		var m message
		err := binary.Read(replies, binary.NativeEndian, &m)
		f.mu.Lock()
		if err != nil {
			break
		}
		if done := f.pending[m.ID]; done != nil && m.Value != 0 {
			done <- unix.Errno(m.Value)
		} else if done != nil {
			done <- nil
		}
		delete(f.pending, m.ID)
		f.mu.Unlock()
	}
	defer f.mu.Unlock()
	f.pid.Store(0)
	f.requests = nil
	f.failPendingLocked()
}

func (f *Flusher) failPendingLocked() {
	for _, done := range f.pending {
		done <- ErrUnavailable
	}
	clear(f.pending)
}

// Flush returns when the mount has answered the WRITE requests for the dirty pages of a node.
func (f *Flusher) Flush(node uint64) error { return f.call(message{Value: node}) }

// Refresh returns when the kernel has fetched the attributes of a node. It does not need the
// inode's lock.
func (f *Flusher) Refresh(node uint64) error { return f.call(message{Value: node, Refresh: true}) }

func (f *Flusher) call(m message) error {
	done := make(chan error, 1)
	f.mu.Lock()
	f.startLocked()
	f.lastID++
	m.ID = f.lastID
	if f.requests == nil || f.closed || len(f.pending) >= maxPending || binary.Write(f.requests, binary.NativeEndian, m) != nil {
		f.mu.Unlock()
		return ErrUnavailable
	}
	f.pending[f.lastID] = done
	f.mu.Unlock()
	return <-done
}

// Owns reports whether a thread belongs to the helper.
func (f *Flusher) Owns(tid uint32) bool {
	pid := f.pid.Load()
	if pid == 0 {
		return false
	}
	f.mu.Lock()
	busy := len(f.pending) > 0
	f.mu.Unlock()
	return busy && unix.Tgkill(int(pid), int(tid), 0) == nil
}

// Close fails the requests in progress. The helper ends once the kernel has completed them.
func (f *Flusher) Close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed = true; f.requests != nil {
		_ = f.requests.Close() // The helper may have exited.
	}
	f.failPendingLocked()
}
