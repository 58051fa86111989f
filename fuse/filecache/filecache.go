package filecache

import (
	"cmp"
	"container/list"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/cachectl"
	"github.com/claudefs/claudefs/internal/durable"
)

const (
	// DefaultSizeBytes is the bound of a cache for which none was given.
	DefaultSizeBytes = 10 << 30
	// minFileLimit is the lowest default of Config.MaxFiles.
	minFileLimit = 1 << 17
	// blockBytes is what the size of a file is rounded up to.
	blockBytes = cachectl.BlockBytes
	// noSpacePause is how long fills are refused if the disk is full and eviction does not help.
	noSpacePause = time.Minute
	// minUseAge is how old the noted time of the last use must be to be noted anew.
	minUseAge = time.Minute

	filesDir    = "files"
	lockFile    = "lock"
	clusterFile = "cluster"
	partSuffix  = ".part"
	// format begins the file that says whose cache a directory is.
	format = "claudefs cache 1 of "
)

// Config says where a cache is and how large it may get.
type Config struct {
	// Dir is made if it is missing. One that is neither empty nor a cache of this cluster is refused.
	Dir string
	// SizeBytes bounds the files, complete or not; 0 for DefaultSizeBytes.
	SizeBytes int64
	// MaxFiles bounds their number; 0 for enough to fill SizeBytes with files of 64 KiB.
	MaxFiles int
	// BufferBytes limits the memory of the data that waits for the disk. It is clamped to between
	// 16 MiB and DefaultBufferBytes, which is also the default.
	BufferBytes int64
	// ClusterID is whose files these are.
	ClusterID string
	// Logger may be nil, for slog's default.
	Logger *slog.Logger
}

// Cache is whole files in a directory. Its methods may be called from any goroutine.
type Cache struct {
	dir   string // of the files
	lock  *os.File
	log   *slog.Logger
	limit int64
	max   int
	stats stats

	sumBlockBytes uint64 // what each of entry.sums covers

	disk      *disk
	buffers   *bufferPool
	writers   chan struct{}
	verifiers chan struct{}
	tasks     sync.WaitGroup // started under mu, unless closed is set

	mu      sync.Mutex // never held during disk I/O
	closed  bool
	files   map[cfs.Ino]*entry // complete, one version of each
	used    *list.List         // of *entry: the last used first
	filling map[cfs.Ino]bool
	bytes   int64 // of files that are complete, being filled, or without a name and in use
	paused  time.Time
	probed  time.Time
	doomed  []*entry // for unlock to remove
}

// entry is a file of the cache, with or without a name.
type entry struct {
	label label // constant once the file is complete
	key   Key   // label.key, or a later generation with the same content
	bytes int64
	named bool          // in files and used
	elem  *list.Element // while named
	pins  int           // Files that are open
	noted time.Time     // the time of use that the file has

	verified  bool
	verifying chan struct{} // non-nil during Verify
	// sums has the checksum of each block, for ReadAt. It is nil until this Cache has filled or
	// verified the file, and its elements never change.
	sums []checksum
}

// Open opens the cache in cfg.Dir, which stays locked until Close. cfs.WrongCluster for a directory of
// another cluster, cfs.Busy for one that is in use, cfs.Exists for one that is no cache.
func Open(cfg Config) (*Cache, error) {
	op := "cache directory " + cfg.Dir
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.SizeBytes == 0 {
		cfg.SizeBytes = DefaultSizeBytes
	}
	if cfg.MaxFiles == 0 {
		cfg.MaxFiles = int(max(minFileLimit, cfg.SizeBytes/cachectl.MinFileBytes))
	}
	buffers, err := newBufferPool(cmp.Or(cfg.BufferBytes, DefaultBufferBytes))
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	lock, err := claim(op, cfg.Dir, cfg.ClusterID)
	if err != nil {
		return nil, err
	}
	c := &Cache{
		dir: filepath.Join(cfg.Dir, filesDir), lock: lock, log: cfg.Logger, limit: cfg.SizeBytes, max: cfg.MaxFiles,
		files: map[cfs.Ino]*entry{}, used: list.New(), filling: map[cfs.Ino]bool{},
		disk: newDisk(cfg.Logger), verifiers: make(chan struct{}, maxVerifiers),
		buffers: buffers, writers: make(chan struct{}, maxWriters), sumBlockBytes: sumBlockBytes(cfg.SizeBytes),
	}
	if err := c.load(); err != nil {
		return nil, errors.Join(cfs.E(op, cfs.KindOf(err), err), lock.Close())
	}
	return c, nil
}

// claim makes dir a cache of the cluster, unless it is one, and locks it.
func claim(op, dir, cluster string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	if err := checkOwner(op, dir, cluster); err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	err = unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return nil, errors.Join(cfs.Errorf(op, cfs.Busy, "in use by another mount"), lock.Close())
	}
	if err == nil {
		err = checkOwner(op, dir, cluster) // again, now that nobody else can make it one
	}
	name := filepath.Join(dir, clusterFile)
	if _, serr := os.Stat(name); err == nil && serr != nil { // the disk may be full of what is removed below
		err = durable.Replace(name, []byte(format+cluster+"\n"))
	}
	if err == nil {
		err = os.MkdirAll(filepath.Join(dir, filesDir), 0o700)
	}
	if err != nil {
		return nil, errors.Join(cfs.E(op, cfs.KindOf(err), err), lock.Close())
	}
	return lock, nil
}

// checkOwner refuses a directory that is neither empty nor a cache of the cluster.
func checkOwner(op, dir, cluster string) error {
	owner, err := os.ReadFile(filepath.Join(dir, clusterFile))
	if err == nil {
		got, ok := strings.CutPrefix(string(owner), format)
		if got = strings.TrimSuffix(got, "\n"); !ok {
			return cfs.Errorf(op, cfs.Exists, "%q has an unsupported format: empty the directory or choose another", clusterFile)
		}
		if got != cluster {
			return cfs.Errorf(op, cfs.WrongCluster, "belongs to cluster %q, not %q: empty the directory or choose another", got, cluster)
		}
		return nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	names, err := os.ReadDir(dir)
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	for _, n := range names {
		if n.Name() == "lost+found" && n.IsDir() { // dir is the root of a file system
			continue
		}
		if n.Name() == cachectl.NestedDir && n.IsDir() {
			continue
		}
		if n.Name() != lockFile && !strings.HasPrefix(n.Name(), durable.TempPrefix) { // what a crash here leaves
			return cfs.Errorf(op, cfs.Exists, "not empty (contains %q) and not a ClaudeFS cache: choose another directory", n.Name())
		}
	}
	return nil
}

// load takes stock of the directory and removes what is not complete.
func (c *Cache) load() error {
	names, err := os.ReadDir(c.dir)
	if err != nil {
		return err
	}
	c.lost(names)
	var found []*entry
	unverifiable := 0
	for _, n := range names {
		path := filepath.Join(c.dir, n.Name())
		info, err := n.Info()
		if err != nil {
			return err
		}
		l, ok := parseLabel(n.Name())
		if !ok || !info.Mode().IsRegular() || uint64(info.Size()) != l.key.SizeBytes {
			if _, ok := parseName(n.Name()); ok {
				unverifiable++
			}
			if err := os.RemoveAll(path); err != nil {
				return err
			}
			continue
		}
		found = append(found, &entry{label: l, key: l.key, bytes: roundUp(l.key.SizeBytes), noted: info.ModTime()})
	}
	if unverifiable > 0 {
		c.log.Info("discarded cached files of an older release, which have no checksum", "files", unverifiable)
	}
	slices.SortFunc(found, func(a, b *entry) int { return a.noted.Compare(b.noted) })
	c.mu.Lock()
	defer c.unlock()
	for _, e := range found {
		c.bytes += e.bytes
		c.addLocked(e)
	}
	c.makeRoomLocked(0, 0)
	return nil
}

// Close ends the use of the directory. Files that are open are used until they are closed.
func (c *Cache) Close() error {
	c.mu.Lock()
	closed := c.closed
	c.closed = true
	c.mu.Unlock()
	if closed {
		return nil
	}
	c.tasks.Wait()
	return c.lock.Close()
}

// Has reports that the content k is complete here.
func (c *Cache) Has(k Key) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.files[k.Ino]
	return e != nil && e.key == k
}

// HasInode reports whether any version of an inode is cached.
func (c *Cache) HasInode(i cfs.Ino) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.files[i] != nil
}

// Drop forgets whatever is here of an inode.
func (c *Cache) Drop(i cfs.Ino) {
	c.mu.Lock()
	defer c.unlock()
	if e := c.files[i]; e != nil {
		c.unnameLocked(e)
	}
}

// usableLocked returns the entry of k, or nil if there is none or the cache cannot be used.
func (c *Cache) usableLocked(k Key) *entry {
	if e := c.files[k.Ino]; e != nil && e.key == k && !c.closed && !c.Stalled() {
		return e
	}
	return nil
}

// unlock releases c.mu, and then removes the files that were passed to unnameLocked.
func (c *Cache) unlock() {
	doomed := c.doomed
	c.doomed = nil
	c.mu.Unlock()
	for _, e := range doomed {
		if err := c.disk.cleanup(func() error { return remove(c.path(e)) }); err != nil {
			c.log.Warn("cannot remove a cached file", "err", err)
		}
	}
}

// Probe is a descriptor of a file on the file system of the cache, to see what can be done with such.
func (c *Cache) Probe() int { return int(c.lock.Fd()) }

func (c *Cache) path(e *entry) string { return filepath.Join(c.dir, e.label.name()) }

// roundUp is the room that a file takes.
func roundUp(size uint64) int64 { return int64((size + blockBytes - 1) &^ (blockBytes - 1)) }

// addLocked gives e, whose bytes are counted, its place; another version of the inode loses it.
func (c *Cache) addLocked(e *entry) {
	if old := c.files[e.key.Ino]; old != nil {
		c.unnameLocked(old)
	}
	e.named = true
	c.files[e.key.Ino] = e
	e.elem = c.used.PushFront(e)
}

// unnameLocked removes e from the cache. Its space counts until its last File is closed. The caller
// must release c.mu with c.unlock.
func (c *Cache) unnameLocked(e *entry) {
	c.doomed = append(c.doomed, e)
	c.forgetLocked(e)
}

func (c *Cache) forgetLocked(e *entry) {
	delete(c.files, e.key.Ino)
	c.used.Remove(e.elem)
	e.named, e.elem = false, nil
	if e.pins == 0 {
		c.bytes -= e.bytes
	}
}

// makeRoomLocked evicts the least recently used files until the given bytes and files fit, and
// reports whether they do. It does not evict open files.
func (c *Cache) makeRoomLocked(bytes int64, files int) bool {
	return c.evictUntilLocked(func() bool { return c.bytes+bytes <= c.limit && len(c.files)+len(c.filling)+files <= c.max })
}

func (c *Cache) evictUntilLocked(fits func() bool) bool {
	for elem := c.used.Back(); elem != nil && !fits(); {
		e := elem.Value.(*entry)
		elem = elem.Prev()
		if e.pins == 0 {
			c.unnameLocked(e)
			c.stats.evicted.Add(1)
		}
	}
	return fits()
}

// errString says what a bound is.
func (c *Cache) errString() string {
	return fmt.Sprintf("the limit is %d bytes and %d files", c.limit, c.max)
}
