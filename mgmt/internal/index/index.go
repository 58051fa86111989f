package index

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/mgmt/internal/parquetfile"
)

const (
	defaultInterval = 2 * time.Second
	defaultRescan   = 24 * time.Hour
	// retention is how long a replaced file stays for outside readers of an older manifest.
	retention = time.Minute
)

// Config configures an Index. Dir and Admin are required.
type Config struct {
	// Dir holds the files. It is created if it is missing.
	Dir   string
	Admin *admin.Client
	// Interval is the pause between reads of the journal. The default is 2 s.
	Interval time.Duration
	// Rescan is the time between scans, which refresh access times. The default is 24 h, and a
	// negative value turns them off.
	Rescan time.Duration
	// Recorder, if set, gets the changes that the index reads from the journal.
	Recorder Recorder
	Logger   *slog.Logger
}

// Recorder shares the index's consumer of the journal. After an error or a crash, it gets the same
// changes again.
type Recorder interface {
	// Restart says that the journal continues at a log index, and that earlier changes are missing.
	Restart(at uint64, reason string) error
	// Record stores the changes that remove or rename names among the log indexes from to next,
	// exclusive. complete is a time before which no further change was committed, or zero.
	Record(from, next uint64, changes []cfs.Change, complete time.Time) error
}

// The values of Status.State.
const (
	StateBuilding = "building" // the first scan has not finished, so there is no snapshot
	StateReady    = "ready"
)

// Status describes an index.
type Status struct {
	State string `json:"state"`
	// Updated is a time before which all committed changes are in the index, and LagSeconds the time
	// since then. Both are zero while the index is being built.
	Updated    time.Time `json:"updated,omitzero"`
	LagSeconds float64   `json:"lag_seconds"`
	// Scanned is when the last complete scan began, and ScanInodes the progress of a running one.
	Scanned    time.Time `json:"scanned,omitzero"`
	ScanInodes int64     `json:"scan_inodes"`
	Files      int       `json:"files"`
	Rows       int64     `json:"rows"` // including those that newer rows replace
	Bytes      int64     `json:"bytes"`
	// Error is why the index is not being updated at present.
	Error string `json:"error,omitempty"`
}

// Index is an open index directory. Its methods are safe for concurrent use.
type Index struct {
	cfg      Config
	consumer string
	lock     *os.File
	scanned  atomic.Int64

	// mu guards the fields below. Only Run changes m, and reads it without the lock.
	mu      sync.Mutex
	m       manifest
	err     error
	readers map[string]int       // snapshots, by file name
	retired map[string]time.Time // when each file left the manifest
}

// Open opens the index in cfg.Dir, without contacting the cluster. It discards a damaged index.
func Open(cfg Config) (*Index, error) {
	cfg.Interval, cfg.Rescan = cmp.Or(cfg.Interval, defaultInterval), cmp.Or(cfg.Rescan, defaultRescan)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	x := &Index{cfg: cfg, readers: map[string]int{}, retired: map[string]time.Time{}}
	if err := x.open(); err != nil {
		if x.lock != nil {
			err = errors.Join(err, x.lock.Close())
		}
		return nil, fmt.Errorf("open the index: %w", err)
	}
	return x, nil
}

func (x *Index) open() (err error) {
	if x.cfg.Dir, err = filepath.Abs(x.cfg.Dir); err != nil {
		return err
	}
	dir := x.cfg.Dir
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if x.lock, err = os.Open(dir); err != nil {
		return err
	}
	if err := syscall.Flock(int(x.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err == syscall.EWOULDBLOCK {
		return cfs.Errorf("", cfs.Busy, "%s is in use by another process", dir)
	} else if err != nil {
		return os.NewSyscallError("flock", err)
	}
	if x.m, err = loadManifest(dir); errors.Is(err, parquetfile.ErrDamaged) {
		x.cfg.Logger.Warn("building the index again", "reason", err)
	} else if err != nil {
		return err
	}
	// An index that replaces a lost one in the same place takes over its consumer.
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	x.consumer = cmp.Or(x.m.Consumer, fmt.Sprintf("%s%s-%08x", admin.IndexConsumerPrefix, host, crc32.ChecksumIEEE([]byte(dir))))
	return x.removeLeftovers()
}

// removeLeftovers removes the files of an earlier process that the manifest does not list.
func (x *Index) removeLeftovers() error {
	entries, err := os.ReadDir(x.cfg.Dir)
	for _, e := range entries {
		name := e.Name()
		listed := slices.ContainsFunc(x.m.files(), func(f file) bool { return f.Name == name })
		if !listed && (fileName.MatchString(name) || strings.HasPrefix(name, durable.TempPrefix)) {
			err = errors.Join(err, os.Remove(x.path(name)))
		}
	}
	return err
}

// Close releases the directory. Run must have returned. The journal's consumer stays, so that the
// next process can resume.
func (x *Index) Close() error { return x.lock.Close() }

func (x *Index) path(name string) string { return filepath.Join(x.cfg.Dir, name) }

// Status returns the current state.
func (x *Index) Status() Status {
	x.mu.Lock()
	defer x.mu.Unlock()
	s := Status{State: StateBuilding, Scanned: x.m.Scanned, ScanInodes: x.scanned.Load()}
	if x.m.Base != nil {
		s.State, s.Updated, s.LagSeconds = StateReady, x.m.Updated, max(0, time.Since(x.m.Updated).Seconds())
	}
	for _, f := range x.m.files() {
		s.Files, s.Rows, s.Bytes = s.Files+1, s.Rows+f.Rows, s.Bytes+f.Bytes
	}
	if x.err != nil {
		s.Error = x.err.Error()
	}
	return s
}

// Snapshot is one version of the index. Its files stay until Release.
type Snapshot struct {
	Base    string
	Deltas  []string // oldest first
	Volumes []uint64 // the root directories of the volumes

	release func()
}

// Release lets the index remove the files. Further calls have no effect.
func (s *Snapshot) Release() {
	if s.release != nil {
		s.release()
	}
}

// Acquire returns the current snapshot. While the index is being built, the error is of kind
// cfs.Busy.
func (x *Index) Acquire() (*Snapshot, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.m.Base == nil {
		if x.err != nil {
			return nil, cfs.Errorf("", cfs.Busy, "the index has not been built: %v", x.err)
		}
		return nil, cfs.Errorf("", cfs.Busy, "the index is being built: %d inodes scanned so far", x.scanned.Load())
	}
	s := &Snapshot{Base: x.path(x.m.Base.Name), Volumes: slices.Clone(x.m.Volumes)}
	for _, f := range x.m.Deltas {
		s.Deltas = append(s.Deltas, x.path(f.Name))
	}
	files := x.m.files()
	for _, f := range files {
		x.readers[f.Name]++
	}
	s.release = sync.OnceFunc(func() {
		x.mu.Lock()
		defer x.mu.Unlock()
		for _, f := range files {
			if x.readers[f.Name]--; x.readers[f.Name] == 0 {
				delete(x.readers, f.Name)
			}
		}
	})
	return s, nil
}

// commit makes m durable and current. added holds the files that are new in m. If storing fails,
// commit removes them, since they may be what fills the disk. If m has reached the disk even so,
// and the process ends before its next commit, the index is built again.
func (x *Index) commit(m manifest, added ...file) error {
	if err := m.store(x.cfg.Dir); err != nil {
		for _, f := range added {
			_ = os.Remove(x.path(f.Name)) // The next Open removes it otherwise.
		}
		return err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	now, kept := time.Now(), m.files()
	for _, f := range x.m.files() {
		if !slices.Contains(kept, f) {
			x.retired[f.Name] = now
		}
	}
	x.m = m
	return nil
}

// sweep removes the files that were retired before a time and that no snapshot uses.
func (x *Index) sweep(before time.Time) error {
	var names []string
	x.mu.Lock()
	for name, at := range x.retired {
		if at.Before(before) && x.readers[name] == 0 {
			names = append(names, name)
			delete(x.retired, name)
		}
	}
	x.mu.Unlock()
	var errs error
	for _, name := range names {
		if err := os.Remove(x.path(name)); !errors.Is(err, os.ErrNotExist) {
			errs = errors.Join(errs, err)
		}
	}
	return errs
}

// report records the outcome of an update, and logs it if it differs from the last one.
func (x *Index) report(err error) {
	x.mu.Lock()
	last := x.err
	x.err = err
	x.mu.Unlock()
	switch {
	case err != nil && (last == nil || last.Error() != err.Error()):
		x.cfg.Logger.Warn("cannot update the index", "error", err)
	case err == nil && last != nil:
		x.cfg.Logger.Info("the index is being updated again")
	}
}
