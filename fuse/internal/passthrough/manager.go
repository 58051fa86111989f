package passthrough

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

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

// pinShare limits the pins to this fraction of the process's file descriptors.
const pinShare = 4

// File is a file that is open in the client. See the methods of client.File.
type File interface {
	Read(ctx context.Context, p []byte, off uint64) (int, error)
	Write(ctx context.Context, p []byte, off uint64) (int, error)
	Committed(ctx context.Context) (cfs.Attr, bool, error)
	Close(ctx context.Context) error
}

// Files reads and changes files in the cluster. See the methods of client.Client.
type Files interface {
	Open(ctx context.Context, ino cfs.Ino, flags int) (File, error)
	GetAttr(ctx context.Context, ino cfs.Ino) (cfs.Attr, error)
	SetAttr(ctx context.Context, cred cfs.Cred, ino cfs.Ino, mask cfs.SetMask, attr cfs.Attr) (cfs.Attr, error)
	Fingerprint(ctx context.Context, ino cfs.Ino) (uint64, error)
	Commit(ctx context.Context, ino cfs.Ino) error
	WritesLost(ino cfs.Ino, since time.Time) error
}

// Rights tells whether a file may be cached or written locally. See the methods of client.Client.
type Rights interface {
	Shared(ino cfs.Ino) bool
	LeasedAttr(ino cfs.Ino) (cfs.Attr, client.Lease)
	SpaceLow() bool
	HasQuota(ctx context.Context, ino cfs.Ino) bool
}

// Kernel registers backing files. See kernel.Conn.
type Kernel interface {
	OpenBacking(fd int) (int32, error)
	CloseBacking(id int32) error
}

// Request is the context of a FUSE request.
type Request interface {
	context.Context
	// Timing returns the start of the request, and its timeout or 0.
	Timing() (start time.Time, timeout time.Duration)
	// Progress extends the timeout, because a part of the work is done.
	Progress()
}

// Config configures a Manager. Only Writes and Tuning are optional.
type Config struct {
	Cache  *filecache.Cache
	Files  Files
	Rights Rights
	Logger *slog.Logger
	Writes bool // enables write passthrough
	Tuning

	// UnpinnedMode returns the I/O mode of a new handle of an inode that is not pinned.
	UnpinnedMode func(ino cfs.Ino, flags uint32) kernel.IOMode
	// OnOpen counts an open.
	OnOpen func(Outcome)
	// OnStalePages is called if an inode was changed while pinned, which bypasses its page cache.
	OnStalePages func(cfs.Ino)
	// OnMappedWrite is called before data that a mapping may have stored is pushed.
	OnMappedWrite func(cfs.Ino)
	// SaveRefused is client.Client.SaveRefused.
	SaveRefused func(ino cfs.Ino, data []byte, off uint64, cause error)
}

// Tuning overrides the constants of the same names, for tests. A zero field keeps the default.
type Tuning struct {
	MinFileBytes                uint64
	ReleaseGrace, StoreInterval time.Duration
}

// Outcome is how a regular file was opened: with passthrough, or else why not.
type Outcome uint8

// The outcomes of an open.
const (
	Passed      Outcome = iota // read passthrough
	Written                    // write passthrough
	Direct                     // a reader of a version other than the pinned one
	Writer                     // the handle may write
	Absent                     // the current version is not cached
	Small                      // the page cache is faster
	PagesInUse                 // another handle uses the page cache
	Shared                     // the file is write-shared with other mounts
	NoSpace                    // the cache directory or the cluster is nearly full
	Privileged                 // a write must clear a set-ID bit
	Failed                     // the kernel rejected the backing file
	Unavailable                // passthrough is disabled, or there are too many pins
	Quota                      // writes need admission against a quota
	NumOutcomes
)

// String returns the label of o in metrics.
func (o Outcome) String() string {
	return [NumOutcomes]string{"passed", "written", "direct", "writing", "absent", "small", "mode",
		"shared", "room", "privileged", "failed", "unable", "quota"}[o]
}

// Manager owns the pins and fills of a mount. Its methods accept a nil Manager unless noted.
type Manager struct {
	cfg       Config
	kernel    Kernel
	handleLog *handover.Log
	probed    sync.Once
	enabled   atomic.Bool // the kernel accepts backing files

	inodes        inodeTable
	maxPins       int64
	pins, written atomic.Int64 // all pins, and those under write passthrough
	late          lateUploads

	// Limits and buffers of fills.
	fills                           *semaphore.Weighted
	syncs, fetches, backgroundFills chan struct{}
	fetchBuffers                    sync.Pool // *[fillBytes]byte
	diskWarning, programWarning     rate.Sometimes

	ctx    context.Context // of background work
	cancel context.CancelFunc
	wg     sync.WaitGroup

	// Freeze locks background, and waits for tasks to reach 0.
	background sync.RWMutex
	moved      bool // guarded by background: the pins belong to another daemon
	tasks      atomic.Int64
}

// New returns a Manager. The caller must call Connect before any other method.
func New(cfg Config) *Manager {
	cfg.MinFileBytes = cmp.Or(cfg.MinFileBytes, cachectl.MinFileBytes)
	cfg.ReleaseGrace, cfg.StoreInterval = cmp.Or(cfg.ReleaseGrace, releaseGrace), cmp.Or(cfg.StoreInterval, storeInterval)
	m := &Manager{cfg: cfg, maxPins: handover.MaxPins}
	m.ctx, m.cancel = context.WithCancel(context.WithValue(context.Background(), client.Unheard{}, true))
	var lim unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &lim); err == nil {
		m.maxPins = int64(min(lim.Cur/pinShare, handover.MaxPins))
	}
	m.fills = semaphore.NewWeighted(min(m.maxPins, maxFills))
	m.syncs, m.fetches = make(chan struct{}, maxFillSyncs), make(chan struct{}, maxFetches)
	m.backgroundFills = make(chan struct{}, maxBackgroundFills)
	m.diskWarning.Interval, m.programWarning.Interval = time.Minute, time.Minute
	return m
}

// Connect sets the connection to the kernel.
func (m *Manager) Connect(k Kernel) {
	if m != nil {
		m.kernel = k
	}
}

// Start reports whether the kernel accepts backing files. The first call probes that, and starts
// the background work. Opens call Start too, because they can arrive before the mount call returns.
func (m *Manager) Start() bool {
	if m == nil {
		return false
	}
	m.probed.Do(m.probe)
	return m.enabled.Load()
}

func (m *Manager) probe() {
	if m.cfg.Writes { // A resumed mount may have written files even if the probe fails.
		m.wg.Go(m.writeBackLoop)
	}
	id, err := m.kernel.OpenBacking(m.cfg.Cache.Probe())
	if err == nil {
		err = m.kernel.CloseBacking(id)
	}
	switch {
	case errors.Is(err, syscall.EPERM), errors.Is(err, syscall.ENOTTY):
		err = fmt.Errorf("passthrough requires Linux 6.9 or later, and root: %w", err)
	case errors.Is(err, syscall.ELOOP):
		err = fmt.Errorf("the cache directory is on a stacked file system such as overlayfs or FUSE: %w", err)
	}
	switch {
	case err == nil:
	case m.cfg.Writes:
		m.cfg.Logger.Warn("passthrough is unavailable: the daemon reads the cache directory, and writes to the cluster", "err", err)
	default:
		m.cfg.Logger.Info("passthrough is unavailable: the daemon reads the cache directory", "err", err)
	}
	m.enabled.Store(err == nil)
}

// Stop ends the background work and the pins. All handles must have been released.
func (m *Manager) Stop() {
	if m != nil {
		m.cancel()
		m.wg.Wait()
	}
}

// Writes reports whether write passthrough is configured.
func (m *Manager) Writes() bool { return m != nil && m.cfg.Writes }

// sleep waits for d, or for wake, which may be nil. It returns false if m is stopped.
func (m *Manager) sleep(d time.Duration, wake <-chan struct{}) bool {
	select {
	case <-time.After(d):
	case <-wake:
	case <-m.ctx.Done():
		return false
	}
	return true
}

// isGone reports whether err means that an inode no longer exists.
func isGone(err error) bool { return cfs.KindOf(err) == cfs.NotFound || cfs.KindOf(err) == cfs.Stale }
