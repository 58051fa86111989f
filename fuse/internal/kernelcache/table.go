package kernelcache

import (
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

const (
	shards = 16
	// maxTimed bounds the inodes of each shard whose attributes have a timeout.
	maxTimed = 8 << 10
	// sweepEvery is the interval at which a shard drops the timeouts that have ended.
	sweepEvery = 300 * time.Millisecond
)

// Table holds the records of a mount. It is safe for concurrent use.
type Table struct{ shards [shards]shard }

type shard struct {
	mu     sync.Mutex
	inodes map[cfs.Ino]inode
	locked Record // the only one in use, which saves an allocation for each event

	timed   []*timed // those of the inodes
	entries int      // in all of timed
	swept   time.Duration
	// recalled stands in for timed.recalled of the inodes for which there was no room.
	recalled time.Duration

	files, maxFiles int    // the inodes with a version of their pages
	epoch           uint32 // versions from an earlier one are void
}

// inode is the stored form of a record. Most are those of closed files, so it is kept small.
type inode struct {
	pages    pages
	snapshot SnapshotState
	timed    *timed // nil unless a timeout is running
	open     *file  // nil unless the file is open or being truncated
}

// timed is the part of a record that ends by itself.
type timed struct {
	ino       cfs.Ino
	attrs     time.Duration // until when the kernel may trust the attributes
	undoing   Undoing
	resizing  Replies       // they can lower the size
	recalled  time.Duration // until when another client may be making the recalled change
	entries   map[string]Entry
	contended time.Duration // until when the entries are not cached
}

// Record is the locked record of one inode. It is valid until Unlock.
type Record struct {
	inode
	stored inode // as of Lock
	shard  *shard
	ino    cfs.Ino
	now    time.Duration
}

// NewTable returns a table that keeps the page versions of about maxFiles closed files.
func NewTable(maxFiles int) *Table {
	t := new(Table)
	for i := range t.shards {
		t.shards[i].inodes, t.shards[i].maxFiles = map[cfs.Ino]inode{}, max(1, maxFiles/shards)
	}
	return t
}

// Lock returns the record of an inode, which is empty if nothing is known of it.
func (t *Table) Lock(ino cfs.Ino, now time.Duration) *Record {
	s := &t.shards[ino%shards]
	s.mu.Lock()
	if now-s.swept >= sweepEvery {
		s.sweep(now)
	}
	return s.load(ino, s.inodes[ino], now)
}

// Unlock stores the record.
func (n *Record) Unlock() {
	s := n.shard
	n.store()
	s.mu.Unlock()
}

func (s *shard) load(ino cfs.Ino, stored inode, now time.Duration) *Record {
	s.locked = Record{inode: stored, stored: stored, shard: s, ino: ino, now: now}
	if stored.pages.epoch != s.epoch {
		s.locked.pages = pages{}
	}
	return &s.locked
}

func (n *Record) store() {
	if invariants.Enabled {
		n.check()
	}
	if n.inode != n.stored {
		n.shard.put(n.ino, n.stored, n.inode)
	}
}

// put replaces the record of an inode, and drops it if it is empty.
func (s *shard) put(ino cfs.Ino, old, n inode) {
	if old.pages.known {
		s.files--
	}
	if n.pages.known {
		s.files++
	}
	if n == (inode{}) {
		delete(s.inodes, ino)
	} else {
		s.inodes[ino] = n
	}
}

func (n *Record) check() {
	invariants.Check(n.pages.known || n.pages == pages{}, "inode %d: pages without a version", n.ino)
	invariants.Check(n.timed == nil || n.timed.ino == n.ino, "inode %d: another inode's timeouts", n.ino)
	invariants.Check(n.shard.files >= 0 && n.shard.entries >= 0, "inode %d: negative count in its shard", n.ino)
	if n.open != nil {
		n.open.check(n.ino)
	}
}

// timeouts returns the record's timed part, and adds it if needed.
func (n *Record) timeouts() *timed {
	if n.timed == nil {
		n.timed = &timed{ino: n.ino}
		n.shard.timed = append(n.shard.timed, n.timed)
	}
	return n.timed
}

func (n *Record) hasRoomForTimeouts() bool { return n.timed != nil || len(n.shard.timed) < maxTimed }

// sweep drops the timeouts that have ended.
func (s *shard) sweep(now time.Duration) {
	s.swept = now
	s.timed = slices.DeleteFunc(s.timed, func(t *timed) bool {
		for name, e := range t.entries {
			if e.Expires(now) <= now {
				delete(t.entries, name)
				s.entries--
			}
		}
		if len(t.entries) > 0 || t.hasAttrs(now) || now < max(t.recalled, t.contended) || !t.resizing.Settled(now) {
			return false
		}
		old := s.inodes[t.ino]
		n := old
		n.timed = nil
		s.put(t.ino, old, n)
		return true
	})
}

// eachTimed calls visit for each timed part, with its shard locked.
func (t *Table) eachTimed(visit func(*timed)) {
	for i := range t.shards {
		s := &t.shards[i]
		s.mu.Lock()
		for _, part := range s.timed {
			visit(part)
		}
		s.mu.Unlock()
	}
}

// each calls visit for the records of a shard, until it returns false. visit must not change them.
func (s *shard) each(visit func(*Record) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ino, stored := range s.inodes {
		if !visit(s.load(ino, stored, 0)) {
			return
		}
	}
}
