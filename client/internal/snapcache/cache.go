package snapcache

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/twogen"
)

const (
	// maxCredit is the initial and the highest credit, in bytes.
	maxCredit = 32 << 20
	// firstPage is the number of entries that a directory's first query asks for.
	firstPage = 256
	// idleAfter is how long a directory with unread files stays in a full cache without use.
	idleAfter = time.Minute
	// evictEvery is the pause after a search for directories to evict has made no room.
	evictEvery = time.Second
	// maxHints bounds each generation of listed inodes whose directory is remembered.
	maxHints = 64 << 10

	// About the memory of a record and of a directory with their map entries, and of an extent.
	recordBytes int64 = 232
	dirBytes    int64 = 400
	extentBytes int64 = 100
)

// record is a directory entry and its inode.
type record struct {
	name       string
	attr       cfs.Attr
	extents    []cfs.Extent
	dir        *directory
	hasExtents bool
	noXattrs   bool
	read       bool
}

func (r *record) size() int64 {
	n := recordBytes + int64(len(r.name))
	for i := range r.extents {
		n += extentBytes + int64(len(r.extents[i].Inline))
	}
	return n
}

// directory has the first entries of a directory.
type directory struct {
	loading ctxsync.Mutex // held across the query for a page

	attr     cfs.Attr
	records  []*record // by name
	complete bool
	nextPage int // the number of entries to ask for
	bytes    int64
	unread   int // regular files with data
	lastUsed time.Time
}

// find returns the record of a name, or nil. known is false if the name is beyond the cached ones.
func (d *directory) find(name string) (r *record, known bool) {
	at, found := slices.BinarySearchFunc(d.records, name, func(r *record, name string) int { return strings.Compare(r.name, name) })
	if found {
		return d.records[at], true
	}
	return nil, d.complete || at < len(d.records)
}

// Cache is safe for concurrent use.
type Cache struct {
	root  cfs.Ino
	limit int64
	send  Sender

	mu        sync.Mutex // guards all fields of directories and records too
	dirs      map[cfs.Ino]*directory
	inodes    map[cfs.Ino]*record
	hints     twogen.Map[cfs.Ino, cfs.Link]
	bytes     int64
	credit    int64
	fullUntil time.Time
}

// New returns an empty cache of about limitBytes for the snapshot that contains root.
func New(root cfs.Ino, limitBytes int64, send Sender) *Cache {
	return &Cache{root: root, limit: limitBytes, send: send, dirs: map[cfs.Ino]*directory{}, inodes: map[cfs.Ino]*record{}, credit: maxCredit}
}

// Clear empties the cache.
func (c *Cache) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dirs, c.inodes, c.bytes = map[cfs.Ino]*directory{}, map[cfs.Ino]*record{}, 0
}

// ForgetExtents makes the next query for a file's extents reach the cluster, because its stripes
// may have been relocated.
func (c *Cache) ForgetExtents(i cfs.Ino) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.inodes[i]; r != nil {
		c.setExtentsLocked(r, nil, false)
	}
}

func (c *Cache) setExtentsLocked(r *record, extents []cfs.Extent, known bool) {
	before := r.size()
	r.extents, r.hasExtents = extents, known
	r.dir.bytes += r.size() - before
	c.bytes += r.size() - before
}

func (c *Cache) earnLocked(bytes int64) { c.credit = min(c.credit+bytes, maxCredit) }

// noteReadLocked records the first use of a file's extents, which refunds their cost.
func (c *Cache) noteReadLocked(r *record) {
	if r.dir.lastUsed = time.Now(); !r.read && r.attr.Size > 0 {
		r.read = true
		r.dir.unread--
		c.earnLocked(r.size() + int64(min(r.attr.Size, maxCredit)))
	}
}

// mayGrowLocked reports whether another page may be fetched, and evicts directories if necessary.
func (c *Cache) mayGrowLocked() bool {
	if c.credit <= 0 || c.bytes < c.limit {
		return c.credit > 0
	}
	now := time.Now()
	if now.Before(c.fullUntil) {
		return false
	}
	oldest := slices.SortedFunc(maps.Keys(c.dirs), func(a, b cfs.Ino) int { return c.dirs[a].lastUsed.Compare(c.dirs[b].lastUsed) })
	for _, i := range oldest {
		// An eighth is freed at a time, so that the sort is rare.
		if d := c.dirs[i]; c.bytes > c.limit-c.limit/8 && (d.complete && d.unread == 0 || now.Sub(d.lastUsed) > idleAfter) {
			c.evictLocked(i, d)
		}
	}
	if c.bytes > c.limit-c.limit/8 {
		c.fullUntil = now.Add(evictEvery)
	}
	return c.bytes < c.limit
}

func (c *Cache) evictLocked(i cfs.Ino, d *directory) {
	for _, r := range d.records {
		if c.inodes[r.attr.Ino] == r { // Otherwise another link has replaced it.
			delete(c.inodes, r.attr.Ino)
		}
	}
	c.bytes -= d.bytes
	delete(c.dirs, i)
}

// addPageLocked appends the entries of an answer to a directory.
func (c *Cache) addPageLocked(d *directory, a *cfs.Answer) {
	opened := make(map[cfs.Ino][]cfs.Extent, len(a.Ahead))
	for i := range a.Ahead {
		opened[a.Ahead[i].Attr.Ino] = a.Ahead[i].Extents
	}
	var bytes int64
	records := make([]record, len(a.Entries))
	for i := range records {
		e, r := &a.Entries[i], &records[i]
		*r = record{name: e.Name, attr: *e.Attr, dir: d, noXattrs: e.NoXattrs}
		if r.extents, r.hasExtents = opened[e.Ino]; r.attr.IsRegular() && r.attr.Size > 0 {
			d.unread++
		}
		d.records, c.inodes[e.Ino] = append(d.records, r), r
		bytes += r.size()
	}
	d.attr, d.complete = a.Attr, !a.More
	// The leader ends a page early if its files have much inline data.
	if len(records) == d.nextPage {
		d.nextPage = min(2*d.nextPage, cfs.MaxSnapshotPage)
	} else {
		d.nextPage = max(len(records), 1)
	}
	d.bytes += bytes
	c.bytes += bytes
	c.credit -= bytes
}
