package fuse

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/notify"
	"github.com/claudefs/claudefs/internal/planted"
	"github.com/claudefs/claudefs/perm"
)

const (
	// maxKernelTTL bounds how long the kernel may answer from what it was given without asking.
	maxKernelTTL = time.Second
	// intoKernel is what an answer may need, once it is given, to get into the kernel's caches.
	intoKernel = 5 * time.Millisecond
	// After longestReply, an inode that the kernel does not know has been evicted, and is not in a reply in flight.
	longestReply = 200 * time.Millisecond
	// maxForgetting bounds the notifications that wait for pages at a time: each has a thread.
	maxForgetting = 64
	// unsureFor is how long after a recall the pages that a read without a lease has filled are looked at again: the change may
	// come after the read. unsureAfter is when.
	unsureFor   = 2 * time.Second
	unsureAfter = 50 * time.Millisecond
)

// caches is what the kernel was given to keep, and how it is taken back: the client's observer.
//
// Attributes and pages of an inode are taken back by INVAL_INODE. The kernel forgets the attributes at once, and
// ignores what an answer says that it has asked for before. Directory entries are handled by entryCache.
type caches struct {
	entries *entryCache

	inodes    recent   // whose attributes the kernel may have
	recalled  inoTable // when inodes were recalled last
	unsure    inoTable // those whose pages are to be dropped once more
	passed    inoTable // when inodes were written past their pages last
	protected inoTable // when inodes were last passed to protectReply
	filling   inoTable // when a READ last began to fill the pages of inodes
	privs     privVersions
	born      time.Time

	pages      pageIO
	flusher    flusher
	forgetting chan struct{}
	fs         *fileSystem

	// paused is set while no request is served and the kernel has no attributes or entries left.
	paused  atomic.Bool
	pausing notify.Notifier // fires after paused is set
}

// tell is what the kernel is told, for metrics.
type tell int

const (
	tellInode tell = iota
	tellNames
	tellAll
	tellSize
	tellEnd
)

var tellNamed = [tellEnd]string{"inode", "names", "all", "size"}

func newCaches(fs *fileSystem) *caches {
	return &caches{fs: fs, flusher: noFlusher{}, entries: newEntryCache(), born: time.Now(), forgetting: make(chan struct{}, maxForgetting)}
}

func (k *caches) now() uint64 { return uint64(time.Since(k.born)) }

// attrTTL is how long the kernel may keep an inode's attributes; they become the newest known.
func (fs *fileSystem) attrTTL(a *cfs.Attr) time.Duration {
	if fs.snapshot != nil {
		return fs.snapshot.attrTTL(a)
	}
	ttl := fs.leasedTTL(a)
	if fs.pass.Overlay(a) {
		return 0 // no lease covers those of the local file, and nothing recalls them when it goes
	}
	return ttl
}

// preparedTTL is attrTTL for the result of sizer.getAttr.
func (fs *fileSystem) preparedTTL(a *cfs.Attr) time.Duration {
	prepared := a.Size
	ttl := fs.attrTTL(a)
	if a.Size > prepared {
		fs.sizer.guardReply(a)
	}
	return ttl
}

// force precedes attrTTL for a reply that the kernel stores even if an invalidation has overtaken
// it: that of SETATTR, or of a request that adds an entry for a cached inode.
func (k *caches) force(r *request, a *cfs.Attr) {
	k.protectReply(a.Ino)
	k.fs.sizer.views.get(a.Ino).keepSize(r, a)
}

// protectReply makes the next notification about an inode wait until a reply has arrived.
func (k *caches) protectReply(i cfs.Ino) { k.protected.swap(i, k.now()) }

// awaitProtected waits for the last reply that was passed to protectReply.
func (k *caches) awaitProtected(i cfs.Ino) {
	if at, ok := k.protected.get(i); ok {
		time.Sleep(intoKernel - time.Duration(k.now()-at))
	}
}

// leasedTTL is attrTTL of the cluster's attributes.
func (fs *fileSystem) leasedTTL(a *cfs.Attr) time.Duration {
	if !fs.caches.inodes.note(a.Ino) { // before it is leased: what ends the lease finds it noted
		return 0
	}
	leased, l := fs.LeasedAttr(a.Ino)
	if l.TTL > 0 {
		*a = leased
	}
	if a.IsDir() && fs.movedDirs.watches(a.Ino) {
		return 0
	}
	if a.IsRegular() && perm.HasSetID(a.Mode) { // a write takes that away here, and the kernel does not ask for the mode after it
		return 0
	}
	return min(l.TTL, maxKernelTTL)
}

// ForgetInode invalidates an inode's attributes and ACLs, and its pages if it is open. It waits
// for pages that are being read or written, except during a pause: their requests are not served
// then.
func (k *caches) ForgetInode(i cfs.Ino) {
	k.privs.invalidate(i)
	k.recalled.swap(i, k.now())
	k.fs.sizer.views.get(i).recalled()
	k.unlessPaused(func() { k.forgetInode(i) }, i)
}

// ForgetAttrs implements client.ContentObserver.
func (k *caches) ForgetAttrs(i cfs.Ino) {
	k.privs.invalidate(i)
	k.awaitProtected(i)
	if !planted.Is(planted.AttrsKept) {
		k.tell(tellInode, k.fs.kernel.InvalidateInode(i, -1, 0))
	}
}

// WriteBack implements client.ContentObserver.
func (k *caches) WriteBack(i cfs.Ino) {
	k.unlessPaused(func() { k.tell(tellInode, k.writeBackMappings(i)) }, i)
}

// Advance implements client.ContentObserver.
func (k *caches) Advance(i cfs.Ino, from, to uint64) { k.fs.pageCache.advance(i, from, to) }

// unlessPaused calls notify, which may wait for the pages of an inode, on another goroutine. It waits
// for that, except during a pause, or until dropAroundWrites has done the same.
func (k *caches) unlessPaused(notify func(), i cfs.Ino) {
	pausing, done := k.pausing.Next(), make(chan struct{})
	go func() {
		defer close(done)
		notify()
	}()
	if k.paused.Load() {
		return
	}
	dropped, stop := k.dropAroundWrites(i)
	defer stop()
	select {
	case <-done:
	case <-dropped:
	case <-pausing:
	}
}

// pause invalidates all attributes and entries, so that the client may return its leases. The
// caller has stopped serving requests. A read(2) checks the attributes before it uses a page.
func (k *caches) pause() {
	k.privs.invalidateAll()
	time.Sleep(intoKernel)
	k.entries.forgetAll()
	k.inodes.each(func(i cfs.Ino) { k.tell(tellInode, k.fs.kernel.InvalidateInode(i, -1, 0)) })
	k.paused.Store(true)
	k.pausing.Notify()
}

func (k *caches) forgetInode(i cfs.Ino) {
	k.awaitProtected(i)
	k.forgetting <- struct{}{}
	defer func() { <-k.forgetting }()
	drop := func() error {
		switch closed := k.fs.pageCache.deferRecall(i); {
		case closed && planted.Is(planted.AttrsKept):
			return nil
		case closed || planted.Is(planted.PagesKept):
			return k.fs.kernel.InvalidateInode(i, -1, 0)
		}
		return k.dropInode(i)
	}
	err := drop()
	if errors.Is(err, unix.ENOENT) && k.inodes.has(i, longestReply) {
		// The answer that makes the kernel know it may be on its way. Where it is known this is not done twice: each time the
		// kernel ignores the answer to what it is just asking, and goes on with what it had before.
		time.Sleep(intoKernel)
		err = drop()
	}
	k.tell(tellInode, err)
}

// dropInode has the kernel forget an inode's attributes, ACLs and pages. It waits for pages that are being read or written, and
// attributes do not wait for them.
func (k *caches) dropInode(i cfs.Ino) error {
	if k.pages.now(i).waiting > 0 {
		if err := k.fs.kernel.InvalidateInode(i, -1, 0); err != nil {
			return err
		}
		k.pages.wait(i)
	}
	return k.fs.sizer.views.get(i).dropPages(func() error { return k.fs.kernel.InvalidateInode(i, 0, 0) })
}

// pagesFilled records that the kernel has pages of a file. Without a lease no recall drops them, so
// they are dropped soon if another client may be changing the file. A read(2) would notice the
// change, but a mapping would not.
func (k *caches) pagesFilled(i cfs.Ino) {
	k.fs.sizer.views.get(i).filled()
	if k.mayBeChanging(i) && k.fs.mark(i) == 0 && !k.fs.LeasedPages(i) {
		k.dropSoon(i)
	}
}

// mayBeChanging reports whether another client may be changing an open file.
func (k *caches) mayBeChanging(i cfs.Ino) bool {
	at, ok := k.recalled.get(i)
	return ok && k.now() <= at+uint64(unsureFor) || k.fs.Shared(i)
}

// pagesPassed takes note of a write past the pages. The kernel drops them before such a write, and after one that somebody waits for,
// but not after an asynchronous one (io_submit(2), io_uring): what was read meanwhile stays there and is old. An answer that waited until it
// is dropped could wait for pages whose READ waits for a place among the requests.
func (k *caches) pagesPassed(i cfs.Ino) {
	k.passed.swap(i, k.now())
	k.dropSoon(i)
}

// filledDuring reports whether a READ may have filled an inode's pages since the kernel sent r.
func (k *caches) filledDuring(r *request, i cfs.Ino) bool {
	at, ok := k.filling.get(i)
	return ok && time.Duration(at) >= r.start.Sub(k.born)-intoKernel
}

// arePassed reports that pages may be older than a write past them.
func (k *caches) arePassed(i cfs.Ino) bool {
	at, ok := k.passed.get(i)
	return ok && k.now() <= at+uint64(unsureFor)
}

// dropSoon has the kernel drop an inode's pages a little later, once for all who ask until then.
func (k *caches) dropSoon(i cfs.Ino) {
	if _, waits := k.unsure.swap(i, 0); waits {
		return
	}
	time.AfterFunc(unsureAfter, func() {
		k.unsure.forget(i)
		k.tell(tellInode, k.dropInode(i))
	})
}

// Drain implements client.Drainer.
func (k *caches) Drain(ctx context.Context) error { return k.fs.pass.Drain(ctx) }

// ForgetNames implements client.Observer.
func (k *caches) ForgetNames(dir cfs.Ino) { k.entries.forgetDir(dir) }

// ForgetEntry implements client.EntryObserver.
func (k *caches) ForgetEntry(dir cfs.Ino, name string) { k.entries.forgetEntry(entryKey{dir, name}) }

// expireEntry makes the kernel look an entry up again before its next use.
func (k *caches) expireEntry(e entryKey) error {
	if planted.Is(planted.EntryKept) {
		return nil
	}
	err := k.fs.kernel.ExpireEntry(e.dir, e.name)
	k.tell(tellNames, err)
	return err
}

// ForgetAll implements client.Observer. Mapped pages may stay a little longer than it takes, but
// read(2) checks the attributes first.
func (k *caches) ForgetAll() {
	// The session may have ended with a restore of the cluster, after which versions can repeat.
	k.fs.pageCache.invalidateAll()
	k.forgetMetadata(func() { k.dropOpen(func(*openFile) bool { return true }) })
}

// forgetMetadata invalidates all attributes and entries. It calls startPages, which must not block,
// as soon as the replies in flight have arrived.
func (k *caches) forgetMetadata(startPages func()) {
	k.privs.invalidateAll()
	k.fs.metrics.told[tellAll].Inc()
	for _, h := range k.fs.files.all {
		k.fs.sizer.views.get(h.ino).recalled()
	}
	time.Sleep(intoKernel) // A reply in flight could undo the invalidation.
	startPages()
	k.inodes.each(func(i cfs.Ino) { k.tell(tellInode, k.fs.kernel.InvalidateInode(i, -1, 0)) })
	k.entries.forgetAll()
}

// dropOpen has the kernel drop the pages of the open files that which picks, in the background until the channel is closed.
func (k *caches) dropOpen(which func(*openFile) bool) <-chan struct{} {
	return k.eachOpen(which, k.dropInode)
}

// eachOpen sends a notification for each of the selected open files, in the background. The channel
// is closed when all are done.
func (k *caches) eachOpen(which func(*openFile) bool, send func(cfs.Ino) error) <-chan struct{} {
	open := map[cfs.Ino]struct{}{}
	for _, h := range k.fs.files.all {
		if which(h) {
			open[h.ino] = struct{}{}
		}
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		var wg sync.WaitGroup
		for i := range open {
			k.forgetting <- struct{}{}
			wg.Go(func() {
				defer func() { <-k.forgetting }()
				k.tell(tellInode, send(i))
			})
		}
		wg.Wait()
	}()
	return done
}

// writeBack has the kernel write what was stored through mappings of its pages, as it does before it drops one. Such a mapping keeps its handle open.
func (k *caches) writeBack(ctx context.Context) error {
	select {
	case <-k.dropOpen((*openFile).canStore):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// tell counts what the kernel was told. That the mount has gone is no failure.
func (k *caches) tell(what tell, err error) {
	k.fs.metrics.told[what].Inc()
	if err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ENODEV) && !errors.Is(err, unix.ENOTCONN) {
		k.fs.log.Warn("kernel cache invalidation failed", "err", err)
	}
}

var _ observer = (*caches)(nil)

const (
	recentShards = 16
	// maxRecent bounds what each shard notes in a generation.
	maxRecent = 4096
)

// recent is the inodes that were noted in the last maxKernelTTL, and for up to as long again. It refuses what it has no room for.
type recent struct {
	shard [recentShards]struct {
		sync.Mutex
		young, old map[cfs.Ino]time.Time // when each was last noted
		turned     time.Time             // when young began
	}
}

// note notes an inode, if there is room.
func (r *recent) note(i cfs.Ino) bool {
	s := &r.shard[uint64(i)%recentShards]
	s.Lock()
	defer s.Unlock()
	now := time.Now()
	if now.Sub(s.turned) >= maxKernelTTL {
		if s.old = s.young; now.Sub(s.turned) >= 2*maxKernelTTL {
			s.old = nil
		}
		s.young, s.turned = make(map[cfs.Ino]time.Time), now
	}
	if _, known := s.young[i]; !known && len(s.young) >= maxRecent {
		return false
	}
	s.young[i] = now
	return true
}

// has reports whether an inode was noted within some time.
func (r *recent) has(i cfs.Ino, within time.Duration) bool {
	s := &r.shard[uint64(i)%recentShards]
	s.Lock()
	defer s.Unlock()
	return min(time.Since(s.young[i]), time.Since(s.old[i])) < within
}

// each calls fn with all that were noted.
func (r *recent) each(fn func(i cfs.Ino)) {
	for at := range r.shard {
		s := &r.shard[at]
		s.Lock()
		all := slices.AppendSeq(slices.Collect(maps.Keys(s.young)), maps.Keys(s.old))
		s.Unlock()
		for _, i := range all {
			fn(i)
		}
	}
}
