package client_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
)

// watcher is an observer that looks, when it is told, whether what it is told of has happened already.
type watcher struct {
	inode func(cfs.Ino)
	names func(cfs.Ino)
	all   func()

	mu                       sync.Mutex
	inodes, dirs, everything int
}

func (w *watcher) note(n *int, look func()) {
	w.mu.Lock()
	*n++
	w.mu.Unlock()
	look()
}

func (w *watcher) count(n *int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return *n
}

func (w *watcher) ForgetInode(i cfs.Ino) {
	w.note(&w.inodes, func() {
		if w.inode != nil {
			w.inode(i)
		}
	})
}

func (w *watcher) ForgetNames(dir cfs.Ino) {
	w.note(&w.dirs, func() {
		if w.names != nil {
			w.names(dir)
		}
	})
}

func (w *watcher) ForgetAll() {
	w.note(&w.everything, func() {
		if w.all != nil {
			w.all()
		}
	})
}

// TestObserverIsToldFirst: what is above the client hears of another's change before it happens, and is given nothing to
// keep from then until it has happened.
func TestObserverIsToldFirst(t *testing.T) { inBubble(t, testObserverIsToldFirst) }

func testObserverIsToldFirst(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	w := &watcher{}
	// A recall that the leader asks for again before it has the acknowledgement is served again, and that may be late.
	var toldInode, toldNames atomic.Bool
	w.inode = func(told cfs.Ino) {
		if told != i || toldInode.Swap(true) {
			return
		}
		if a := cl.attr(i); a.Mode&cfs.ModePerm != 0o644 {
			t.Errorf("told after the change: %o", a.Mode)
		}
		if _, l := c.LeasedAttr(i); l != (client.Lease{}) {
			t.Errorf("leased while it is being given back: %+v", l)
		}
	}
	w.names = func(dir cfs.Ino) {
		if toldNames.Swap(true) {
			return
		}
		if a := cl.read(&cfs.Query{Kind: cfs.QueryLookup, Dir: cfs.RootIno, Name: "none"}); dir != cfs.RootIno || a.Kind != cfs.NotFound {
			t.Errorf("told of directory %d after the change: %v", dir, a.Kind)
		}
		if _, ttl := c.LeasedName(cfs.RootIno, "none"); ttl != 0 {
			t.Errorf("a name is leased for %v while it is being given back", ttl)
		}
	}
	c.Observe(w)
	cacheAttr(t, c, i)
	before, l := c.LeasedAttr(i)
	if before.Ino != i || l.TTL <= 0 || l.TTL > client.MaxFrontEndTTL || l.Mark == 0 {
		t.Fatalf("attributes of %d, %+v", before.Ino, l)
	}
	testkit.Eventually(t, "a leased absent name", func() bool {
		_, err := c.Lookup(t.Context(), cfs.RootIno, "none")
		wantKind(t, err, cfs.NotFound)
		_, ttl := c.LeasedName(cfs.RootIno, "none")
		return ttl > 0
	})
	cl.apply(cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetMode, Attr: cfs.Attr{Mode: 0o600}})
	if w.count(&w.inodes) == 0 {
		t.Error("the observer was not told of a change of attributes")
	}
	cl.existing(t, "none", cfs.ModeRegular)
	if w.count(&w.dirs) == 0 {
		t.Error("the observer was not told of a new name")
	}
	cacheAttr(t, c, i)
	if _, now := c.LeasedAttr(i); now.Mark == l.Mark {
		t.Error("a lease has the mark of one that was lost")
	}
}

// TestMarkOfOwnChanges: what this client changes itself leaves the lease, and so the mark.
func TestMarkOfOwnChanges(t *testing.T) { inBubble(t, testMarkOfOwnChanges) }

func testMarkOfOwnChanges(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	cacheAttr(t, c, i)
	_, l := c.LeasedAttr(i)
	_, err := c.SetAttr(t.Context(), me, i, cfs.SetMode, cfs.Attr{Mode: 0o640})
	must(t, err)
	if _, now := c.LeasedAttr(i); now.Mark != l.Mark {
		t.Errorf("a change of our own has changed the mark: %d, %d", l.Mark, now.Mark)
	}
}

// TestObserverForgetsAll before this client uses another epoch, which says that it has nothing of the one before.
func TestObserverForgetsAll(t *testing.T) { inBubble(t, testObserverForgetsAll) }

func testObserverForgetsAll(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	cacheAttr(t, c, i)
	old := client.LeaseEpoch(c)
	w := &watcher{all: func() {
		if epoch, left := client.LeaseEpoch(c), client.LeaseLeft(c); epoch != old || left != 0 {
			t.Errorf("everything is forgotten under epoch %d (of before: %d) with leases for %v", epoch, old, left)
		}
	}}
	c.Observe(w)
	defer c.Observe(&watcher{}) // Close has everything forgotten too, under no epoch
	cl.restartLeader()
	testkit.Eventually(t, "the new epoch", func() bool { return client.LeaseEpoch(c) != old && client.LeaseLeft(c) > 0 })
	if w.count(&w.everything) == 0 {
		t.Error("the observer was not told of a new epoch")
	}
}

// The client stops granting cache TTLs before it returns an idle lease, so the observer needs no
// notification. A recall does notify it.
func TestIdleLeaseStopsGrantingTTLs(t *testing.T) { inBubble(t, testIdleLeaseStopsGrantingTTLs) }

func testIdleLeaseStopsGrantingTTLs(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t, exclusiveLeases)
	var told atomic.Bool
	w := &watcher{}
	c.Observe(w)
	i := untar(t, c, cfs.RootIno, "f", []byte("hello"))
	must(t, c.SyncAll(t.Context()))
	if _, l := c.LeasedAttr(i); l.TTL <= 0 {
		t.Fatalf("what is owned is not leased: %+v", l)
	}
	client.RunTimers(c, time.Now().Add(client.IdleLeaseTime-client.MaxFrontEndTTL/2))
	if _, l := c.LeasedAttr(i); l.TTL != 0 || !client.HoldsExclusive(c, i) {
		t.Errorf("shortly before it is left: %+v, owned: %v", l, client.HoldsExclusive(c, i))
	}
	if _, err := c.GetAttr(t.Context(), i); err != nil {
		t.Error(err)
	}
	client.RunTimers(c, time.Now().Add(client.IdleLeaseTime+client.MaxFrontEndTTL))
	testkit.Eventually(t, "that it is left", func() bool { return !client.HoldsExclusive(c, i) })
	if w.count(&w.inodes) != 0 {
		t.Error("the observer was told of what nobody has asked for")
	}

	j := untar(t, c, cfs.RootIno, "g", []byte("hello"))
	w.mu.Lock()
	w.inode = func(i cfs.Ino) {
		if i == j && !told.Swap(true) { // the lease of its attributes, which the surrender leaves, is recalled after
			if a := cl.attr(j); a.Size != 0 {
				t.Errorf("told after the commit of %d bytes", a.Size)
			}
		}
	}
	w.mu.Unlock()
	cl.apply(cfs.Op{Kind: cfs.OpSetAttr, Ino: j, Mask: cfs.SetMode, Attr: cfs.Attr{Mode: 0o600}})
	if !told.Load() {
		t.Errorf("the observer was not notified of inode %d", j)
	}
	if cl.recalls.count(wire.RecallExclusive) == 0 {
		t.Error("nothing was recalled")
	}
}

// TestCloseEndsLeases: others go on as soon as the session has ended, so nothing is answered from memory then, here or above.
func TestCloseEndsLeases(t *testing.T) { inBubble(t, testCloseEndsLeases) }

func testCloseEndsLeases(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i := cl.existing(t, "f", cfs.ModeRegular|0o644)
	c := cl.mount(t, exclusiveLeases)
	cacheAttr(t, c, i)
	w := &watcher{}
	c.Observe(w)
	if err := c.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, l := c.LeasedAttr(i); l != (client.Lease{}) || w.count(&w.everything) == 0 {
		t.Errorf("after the end: %+v, and the observer was told %d times", l, w.count(&w.everything))
	}
}
