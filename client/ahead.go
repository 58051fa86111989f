package client

import (
	"math"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/internal/twogen"
)

// Bounds of what is known of inodes that are not open, so that opening them asks nobody.
const (
	// maxFollowed bounds the files whose place in their directory is known, of each generation.
	maxFollowed = 32 << 10
	// firstAhead is how many files are opened ahead at first, once two were opened in turn.
	firstAhead = 16
	// nearAhead is how far from its turn an open may come: several may read a directory together.
	nearAhead = 8
	// maxUnread is how many directories in a row may be listed and no file of them opened, before files are not opened ahead with a listing any more.
	maxUnread = 8
	// maxFetchedAhead bounds the bytes of files that are fetched when they are opened ahead, for each question.
	maxFetchedAhead = 1 << 20
)

// reopen opens an inode without asking: this session owns it, or it is opened for reading and the leader believes it to be open. The caller
// has a reference: who wants to know from now on is told that the inode is open.
func (n *inode) reopen() bool {
	c := n.c
	a, leaseGen, until := c.local.attrUntil(n.ino)
	n.mu.Lock()
	owned, gone, writers := n.state.State().IsExclusive(), n.gone, n.writers
	n.mu.Unlock()
	if c.leases.Now() >= until || gone || a.Nlink == 0 {
		return false
	}
	if owned {
		return true
	}
	o, ok := c.cache.Open(n.ino, leaseGen)
	if !ok || o.Gen != a.Gen || writers > 0 {
		return false
	}
	n.registered.Store(true)
	return true
}

// broughtExtents returns all extents of an inode, if they were prefetched and are still leased.
func (n *inode) broughtExtents(leaseGen uint64) (x extentCache, ok bool) {
	n.mu.Lock()
	version := n.extents.version
	n.mu.Unlock()
	o, ok := n.c.cache.Open(n.ino, leaseGen)
	if !ok || o.Extents == nil {
		return x, false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.extents.version != version || n.attr.Gen != o.Gen { // there is news of it
		return x, false
	}
	n.c.cache.PutOpen(n.ino, metacache.Open{Gen: o.Gen, Grant: o.Grant})
	n.extents = extentCache{version: version, valid: true, leaseGen: leaseGen, hi: math.MaxUint64, rows: o.Extents}
	return n.extents, true
}

// followers knows which files come after others in their directories, as they were listed: who opens them in turn waits once for many.
type followers struct {
	mu    sync.Mutex
	at    twogen.Map[cfs.Ino, followed]
	young int // files of all lists in its young generation, some of which may have gone
	many  int // how many are opened ahead: it doubles with each open in turn, and an open elsewhere ends it
	// unread is how many directories with files have been listed since a file was opened in turn.
	unread int
}

// followed is the place of a file among those that were listed together.
type followed struct {
	list *fileList
	at   int
}

type fileList struct {
	files []cfs.Ino
	next  int // whose turn it is
}

// listed takes note of a part of a directory.
func (f *followers) listed(entries []cfs.Dirent) {
	l := &fileList{}
	for i := range entries {
		if entries[i].Mode&cfs.ModeType == cfs.ModeRegular {
			l.files = append(l.files, entries[i].Ino)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.young += len(l.files); f.young > maxFollowed {
		f.at.Rotate()
		f.young = len(l.files)
	}
	if len(l.files) > 0 {
		f.unread++
	}
	for at, i := range l.files {
		f.at.Put(i, followed{l, at}, maxFollowed)
	}
}

// listing is how many files of a directory are opened with its listing: those that would be with the first of them, if
// directories are read one after the other.
func (f *followers) listing() uint32 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unread > maxUnread {
		return 0
	}
	return uint32(f.many)
}

// next are the files that are probably read after one.
func (f *followers) next(i cfs.Ino) []cfs.Ino {
	f.mu.Lock()
	defer f.mu.Unlock()
	p, ok := f.at.Peek(i)
	if !ok {
		return nil
	}
	return p.list.from(p.at+1, f.many)
}

func (l *fileList) from(at, n int) []cfs.Ino { return l.files[at:min(at+n, len(l.files))] }

// after takes note that a file is opened, and is what should be opened with it.
func (f *followers) after(i cfs.Ino) []cfs.Ino {
	f.mu.Lock()
	defer f.mu.Unlock()
	p, ok := f.at.Peek(i)
	if !ok {
		return nil
	}
	l := p.list
	begun, off := l.next > 0, p.at-l.next
	switch {
	case off > nearAhead || off < -nearAhead:
		f.many = 0
		l.next = p.at + 1
	case begun:
		f.many = min(max(2*f.many, firstAhead), cfs.MaxAhead)
		fallthrough
	default: // as the directory before was read
		l.next = max(l.next, p.at+1)
	}
	f.unread = 0
	return l.from(l.next, f.many)
}
