package fuse

import (
	"errors"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/twogen"
)

const (
	// maxDirPlaces bounds each generation of directories whose parent in the kernel is known.
	maxDirPlaces = 32 << 10
	// maxDirParents bounds the parents that are considered possible for a directory.
	maxDirParents = 4
	// maxMoveOffers bounds the offers whose outcome is awaited, of all threads.
	maxMoveOffers = 1024
	// offerTTL is how long an offer stays open. The retry may have to wait for other renames.
	offerTTL = 3 * time.Second
	// probeWait bounds the wait for the outcome of an offer. It outlasts a request that holds the
	// directory's lock during a recall. A successful rmdir(2) holds that lock itself and would always
	// wait that long, so it gets briefWait, and an unknown system call gets unknownWait.
	probeWait   = 2 * client.ForgetTimeout
	briefWait   = 10 * time.Millisecond
	unknownWait = 50 * time.Millisecond
)

// movedDirs keeps ESTALE away from directories that another mount has moved to another parent.
//
// The kernel allows a directory one dentry, and moves that when a LOOKUP finds the directory
// elsewhere. The lookup fails with ESTALE if the old parent is locked, or if a rename between
// directories is in progress, including the caller's own. The kernel then retries once, and does
// not report the failure. So:
//
//  1. A LOOKUP that may need such a move gets the directory's own node ID. That is an offer. The
//     new parent's attributes are invalidated, and are not cached while the offer is open.
//  2. So a retry begins with a GETATTR of that parent, before it takes any lock. The daemon then
//     probes for the entry with EXPIRE_ONLY, which returns ENOENT if the kernel has not moved it.
//  3. In that case the retry's LOOKUP gets a stand-in (standin.go), which needs no move.
//
// A stand-in is given only for a name at which the kernel is known not to have the directory.
// Otherwise it would unhash that dentry, and detach the mounts below it.
type movedDirs struct {
	kernel  dentryProber // nil if the kernel lacks EXPIRE_ONLY
	open    atomic.Int32 // len(offers) + len(retrying)
	renames atomic.Int32 // the RENAME requests in progress

	mu     sync.Mutex
	places twogen.Map[cfs.Ino, *dirPlace]
	names  twogen.Map[entryKey, cfs.Ino] // the inverse of dirPlace.key, for local renames
	offers []moveOffer
	// retrying has the threads whose call has just got a stand-in, and when. The target of a rename
	// then needs one at once, because no retry is left.
	retrying map[uint32]time.Time
	serial   uint64 // of the last stand-in
}

// dentryProber asks the kernel what it has cached.
type dentryProber interface {
	// invalidate drops an inode's attributes. It reports whether the kernel may have the inode.
	invalidate(cfs.Ino) bool
	// probe expires an entry. It returns ENOENT if the kernel does not have it, and another error if
	// the directory stays locked for the given time.
	probe(entryKey, time.Duration) error
}

// dirPlace is what is known of a directory's dentry.
type dirPlace struct {
	key     entryKey  // the name that the kernel was given last
	parents []cfs.Ino // the dentry is under one of these, or anywhere if there are none
	absent  bool      // the dentry is not at key
	version uint64    // counts the offers and local renames
	thread  uint32    // that got the last offer
}

func (p *dirPlace) isUnder(dir cfs.Ino) bool { return len(p.parents) == 1 && p.parents[0] == dir }

func (p *dirPlace) isNotAt(k entryKey) bool {
	return p.absent && p.key == k || len(p.parents) > 0 && !slices.Contains(p.parents, k.dir)
}

// mayMoveTo records that the dentry is now either under dir, or where it was.
func (p *dirPlace) mayMoveTo(dir cfs.Ino) {
	switch {
	case len(p.parents) == 0 || slices.Contains(p.parents, dir):
	case len(p.parents) == maxDirParents:
		p.parents = nil
	default:
		p.parents = append(p.parents, dir)
	}
}

// moveOffer is a reply to LOOKUP for which the kernel may have had to move a dentry.
type moveOffer struct {
	thread uint32 // Threads outside the daemon's PID namespace share ID 0.
	key    entryKey
	ino    cfs.Ino
	made   time.Time
	failed bool
}

// lock locks m, and drops the offers and retries that are too old for the kernel's retry.
func (m *movedDirs) lock() {
	m.mu.Lock()
	if m.open.Load() > 0 {
		now := time.Now()
		m.offers = slices.DeleteFunc(m.offers, func(o moveOffer) bool { return now.Sub(o.made) > offerTTL })
		maps.DeleteFunc(m.retrying, func(_ uint32, at time.Time) bool { return now.Sub(at) > retryWindow })
	}
}

func (m *movedDirs) unlock() {
	m.open.Store(int32(len(m.offers) + len(m.retrying)))
	m.mu.Unlock()
}

// name records the name that the kernel is given for a directory.
func (m *movedDirs) name(ino cfs.Ino, p *dirPlace, k entryKey) {
	if old, _ := m.names.Peek(p.key); old == ino && p.key != k {
		m.names.Delete(p.key)
	}
	p.key, p.absent = k, false
	m.names.Put(k, ino, maxDirPlaces)
	m.places.Put(ino, p, maxDirPlaces)
}

// settle records an entry for a directory, and reports whether the kernel is sure to accept it.
// If not, it records nothing.
func (m *movedDirs) settle(k entryKey, ino cfs.Ino, isNew bool) bool {
	if m.kernel == nil {
		return true
	}
	m.lock()
	defer m.unlock()
	p, _ := m.places.Peek(ino)
	if p == nil || !p.isUnder(k.dir) {
		if !isNew && m.kernel.invalidate(ino) {
			return false
		}
		p = &dirPlace{parents: []cfs.Ino{k.dir}}
	}
	m.name(ino, p, k)
	return true
}

// lookup returns the tag of the node ID for a directory that settle has refused. lasting is set if
// the caller will keep the dentry, as a working directory or a mount point. A stand-in is soon
// unhashed, so such a caller gets one only if the kernel can never move the dentry.
func (m *movedDirs) lookup(thread uint32, k entryKey, ino cfs.Ino, lasting bool) standInTag {
	m.lock()
	defer m.unlock()
	p, _ := m.places.Peek(ino)
	if p == nil {
		p = &dirPlace{}
	}
	_, retrying := m.retrying[thread]
	failed := slices.ContainsFunc(m.offers, func(o moveOffer) bool { return o.failed && o.key == k && o.ino == ino })
	m.offers = slices.DeleteFunc(m.offers, func(o moveOffer) bool { return o.thread == thread && o.key == k })
	if p.isNotAt(k) && ((failed || retrying) && !lasting || m.isAncestor(ino, k.dir)) {
		if m.retrying == nil {
			m.retrying = map[uint32]time.Time{}
		}
		if len(m.retrying) < maxMoveOffers {
			m.retrying[thread] = time.Now()
		}
		m.names.Delete(k)
		m.serial++
		return newStandInTag(m.serial)
	}
	p.mayMoveTo(k.dir)
	p.version, p.thread = p.version+1, thread
	m.name(ino, p, k)
	if len(m.offers) < maxMoveOffers {
		m.offers = append(m.offers, moveOffer{thread: thread, key: k, ino: ino, made: time.Now()})
		m.open.Add(1) // for a reply with attributes that the invalidation does not overtake
		m.kernel.invalidate(k.dir)
	}
	return 0
}

// isAncestor reports whether the kernel has dir below ino. It then refuses the move with ELOOP.
func (m *movedDirs) isAncestor(ino, dir cfs.Ino) bool {
	for range unix.PathMax / 2 {
		p, _ := m.places.Peek(dir)
		if p == nil || len(p.parents) != 1 {
			break
		}
		if dir = p.parents[0]; dir == ino {
			return true
		}
	}
	return false
}

// watches reports whether a directory's attributes must not be cached, because of an open offer.
func (m *movedDirs) watches(dir cfs.Ino) bool {
	if m.open.Load() == 0 {
		return false
	}
	m.lock()
	defer m.unlock()
	return slices.ContainsFunc(m.offers, func(o moveOffer) bool { return o.key.dir == dir && !o.failed })
}

// observe follows the requests of the threads that have offers. name is that of a LOOKUP.
func (m *movedDirs) observe(r *request, name string) {
	if m.open.Load() == 0 {
		return
	}
	m.lock()
	defer m.unlock()
	thread := r.thread
	if r.op == opRename || r.standIn != 0 && r.op == opGetAttr {
		delete(m.retrying, thread)
	}
	if r.standIn != 0 {
		return
	}
	i := slices.IndexFunc(m.offers, func(o moveOffer) bool { return o.thread == thread && o.key.dir == r.node && !o.failed })
	if i < 0 || r.op == opLookup && m.offers[i].key.name == name {
		return
	}
	o := m.offers[i]
	if r.op == opGetAttr {
		o.failed = m.hasFailed(r, o)
	} // Any other request in the directory shows that the call has gone on.
	if i = slices.IndexFunc(m.offers, func(x moveOffer) bool { return x.thread == thread && x.key == o.key }); i < 0 {
		return
	}
	if o.made = time.Now(); o.failed {
		m.offers[i] = o
	} else {
		m.offers = slices.Delete(m.offers, i, i+1)
	}
}

// hasFailed reports whether the kernel is known to have refused an offer. It releases m.mu while it
// waits.
func (m *movedDirs) hasFailed(r *request, o moveOffer) bool {
	p, _ := m.places.Peek(o.ino)
	for p != nil && p.key == o.key && !p.absent && !p.isUnder(o.key.dir) && time.Since(r.start) < probeWait {
		version := p.version
		m.unlock()
		wait, call := probeWait, r.syscall()
		if removesEntry(call) {
			wait = briefWait
		} else if call == 0 {
			wait = unknownWait
		}
		err := m.kernel.probe(o.key, wait)
		absent := errors.Is(err, unix.ENOENT)
		if absent && keepsDentry(call) {
			m.awaitRenames(r.start.Add(probeWait)) // It gets no stand-in.
		}
		m.lock()
		switch {
		case !absent && err != nil:
			return false
		case p.version != version: // Another thread has got an offer meanwhile.
		case absent:
			p.absent = true
			p.parents = slices.DeleteFunc(p.parents, func(dir cfs.Ino) bool { return dir == o.key.dir })
		case p.thread == o.thread:
			p.parents = []cfs.Ino{o.key.dir}
		default: // The kernel may not have acted on the other thread's offer yet.
			return false
		}
	}
	return p != nil && p.isNotAt(o.key)
}

// awaitRenames waits until the mount seems to have no rename in progress, or until the deadline.
// The next rename may hold the kernel's lock before its request arrives, so it looks twice.
func (m *movedDirs) awaitRenames(deadline time.Time) {
	for idle := 0; idle < 2 && time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if idle++; m.renames.Load() > 0 {
			idle = 0
		}
	}
}

// entryMove is one direction of a rename.
type entryMove struct {
	from, to entryKey
	ino      cfs.Ino // 0 if the client has no lease on from
}

// renamed records the dentries that the kernel moves after a rename on this mount. direct is set
// if neither parent is a stand-in.
func (m *movedDirs) renamed(moves []entryMove, direct bool) {
	m.lock()
	defer m.unlock()
	var inos [2]cfs.Ino
	for i, move := range moves {
		inos[i], _ = m.names.Peek(move.from)
	}
	for i, move := range moves {
		p, _ := m.places.Peek(inos[i])
		if p == nil {
			continue
		}
		switch p.version++; {
		case !direct:
			p.parents = nil
		case move.ino == inos[i] && p.isUnder(move.from.dir):
			p.parents[0] = move.to.dir
		default:
			p.mayMoveTo(move.to.dir)
		}
		m.name(inos[i], p, move.to)
	}
}

// The numbers of rmdir(2) and unlink(2) on amd64. Newer architectures have only unlinkat.
const sysRmdir, sysUnlink = 84, 87

// syscall returns the number of the caller's system call, or 0 if that is unknown.
func (r *request) syscall() int {
	if _, real := r.fs.threads.(procThreads); !real {
		return 0
	}
	return syscallOf(r.pid)
}

// removesEntry reports whether a system call is rmdir(2) or unlink(2).
func removesEntry(call int) bool {
	return call == unix.SYS_UNLINKAT || runtime.GOARCH == "amd64" && (call == sysRmdir || call == sysUnlink)
}

// keepsDentry reports whether a system call makes a directory a working directory or a mount point.
func keepsDentry(call int) bool {
	switch call {
	case unix.SYS_CHDIR, unix.SYS_CHROOT, unix.SYS_MOUNT, unix.SYS_MOVE_MOUNT, unix.SYS_OPEN_TREE, unix.SYS_FSCONFIG:
		return true
	}
	return false
}

// invalidate implements dentryProber.
func (k *caches) invalidate(i cfs.Ino) bool {
	return !errors.Is(k.fs.kernel.InvalidateInode(i, -1, 0), unix.ENOENT)
}

// probe implements dentryProber.
func (k *caches) probe(e entryKey, wait time.Duration) error {
	select {
	case k.entries.expiring <- struct{}{}:
	default:
		return unix.EBUSY
	}
	result := make(chan error, 1)
	go func() {
		defer func() { <-k.entries.expiring }()
		result <- k.fs.kernel.ExpireEntry(e.dir, e.name)
	}()
	select {
	case err := <-result:
		return err
	case <-time.After(wait):
		return unix.EBUSY
	}
}

// nodeFor returns the node ID for an entry that resolves to a. It is 0 if a listing has to leave
// the entry to a later LOOKUP.
func (fs *fileSystem) nodeFor(r *request, k entryKey, a *cfs.Attr) uint64 {
	tag := r.standIn
	switch {
	case !canStandIn(a):
		tag = 0
	case tag != 0 || fs.movedDirs.settle(k, a.Ino, r.op == opMkdir):
	case r.op != opLookup:
		return 0
	default:
		tag = fs.movedDirs.lookup(r.thread, k, a.Ino, keepsDentry(r.syscall()))
	}
	return uint64(a.Ino) | uint64(tag)
}
