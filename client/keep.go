package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

// Keep makes a file outlast its last name until release is called, as an open handle does. Unlike a
// handle, it does not make the file write-shared. It returns cfs.Stale if the file has no name
// left. release does not block, and must be called once.
func (c *Client) Keep(ctx context.Context, i cfs.Ino) (release func(), err error) {
	if i.IsSnapshot() {
		return func() {}, nil
	}
	// The file counts as kept before the leader is asked, so that no recall can fall in between.
	k, registered := c.keeps.add(i)
	release = func() {
		if n := c.keeps.remove(i); n != nil {
			c.release(n)
		}
	}
	if !registered {
		err = c.registerKeep(ctx, i)
	} else if _, leased := c.local.attr(i); !leased {
		// Another client may have taken the exclusive lease since the earlier Keep.
		_, err = c.askKeep(ctx, i)
	}
	if err != nil {
		release()
		return nil, err
	}
	c.keeps.confirm(k)
	return release, nil
}

// registerKeep makes sure that the leader asks this session before the file loses a name.
func (c *Client) registerKeep(ctx context.Context, i cfs.Ino) error {
	// The leader does not ask a session about its own removals.
	if err := c.removals.wait(ctx, i); err != nil {
		return err
	}
	attr, ok := c.local.keptAttr(i)
	if !ok {
		var err error
		if attr, err = c.askKeep(ctx, i); err != nil {
			return err
		}
	}
	// A removal that overtakes the query may have found this keep, but has dropped the data that its
	// client had buffered. The removal therefore counts as the earlier of the two.
	if attr.Nlink == 0 {
		return cfs.E("keep", cfs.Stale, nil)
	}
	c.noteRead(attr, time.Now(), true) // The gateway's client may read from its own cache.
	return nil
}

// askKeep registers a keep with the leader, which first has the file's buffered data committed.
func (c *Client) askKeep(ctx context.Context, i cfs.Ino) (cfs.Attr, error) {
	a, g, err := c.askLeased(ctx, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: i, Open: true})
	if err != nil {
		return cfs.Attr{}, err
	}
	c.cache.PutAttr(&a.Attr, g)
	c.cache.PutKept(i, g)
	return a.Attr, nil
}

// keptAttr returns the attributes of a file if the leader still has the record of an earlier Keep.
//
// Releases are not reported, so the leader drops that record only with the lease epoch, or after
// it has asked whether the file is kept. Such a question ends the cached record before it looks
// at keptFiles, and Keep adds the file there before it looks at the cache. So one sees the other.
func (v *localView) keptAttr(i cfs.Ino) (cfs.Attr, bool) {
	st := v.leases.State()
	a, ok := v.attr(i)
	return a, ok && v.cache.Kept(i, st.LeaseGen) && v.leases.Now() < st.ReadUntil
}

// Keeps reports whether a call of Keep is in effect for a file.
func (c *Client) Keeps(i cfs.Ino) bool { return c.keeps.has(i) }

// holdIfKept is called when a file may be about to lose its last name. If the file is kept, it
// counts as open from now on, and so is held and released like an open one.
func (c *Client) holdIfKept(i cfs.Ino) {
	if c.keeps.has(i) {
		n := c.open(i)
		n.orphan.Store(true)
		c.release(n) // The last reference passes to the keep.
	}
}

// probeKept answers whether a file is still kept.
func (c *Client) probeKept(i cfs.Ino) wire.AckKind {
	c.cache.RecallAttr(i) // After the answer "closed", the next Keep must ask the leader again.
	if c.keeps.has(i) {
		return wire.AckOpen
	}
	return wire.AckClosed
}

// keptFiles has the files for which Keep is in effect. The zero value is empty.
type keptFiles struct {
	mu    sync.Mutex // no other lock is taken under it
	files map[cfs.Ino]*keptFile
	// used is set by the first Keep. From then on the files that are opened ahead are registered as
	// kept too, which spares their Keep its query.
	used atomic.Bool
}

type keptFile struct {
	count      int
	registered bool   // the leader knows, or learns with the next epoch
	orphan     *inode // a reference, once the file may have lost its last name
}

func (t *keptFiles) add(i cfs.Ino) (_ *keptFile, registered bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.files == nil {
		t.files = map[cfs.Ino]*keptFile{}
		t.used.Store(true)
	}
	k := t.files[i]
	if k == nil {
		k = new(keptFile)
		t.files[i] = k
	}
	k.count++
	return k, k.registered
}

func (t *keptFiles) confirm(k *keptFile) {
	t.mu.Lock()
	defer t.mu.Unlock()
	k.registered = true
}

// remove undoes an add. It returns a reference that the caller must release, or nil.
func (t *keptFiles) remove(i cfs.Ino) *inode {
	t.mu.Lock()
	defer t.mu.Unlock()
	k := t.files[i]
	k.count--
	if k.count > 0 {
		return nil
	}
	delete(t.files, i)
	return k.orphan
}

// adopt takes over the last reference to an orphan if that is kept, and reports whether it did.
func (t *keptFiles) adopt(n *inode) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	k := t.files[n.ino]
	if k == nil || k.orphan != nil {
		return false
	}
	k.orphan = n
	return true
}

func (t *keptFiles) has(i cfs.Ino) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.files[i] != nil
}

func (t *keptFiles) isEmpty() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.files) == 0
}

// appendAliases appends the files to a heartbeat's list of open inodes.
func (t *keptFiles) appendAliases(opens []uint64) []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.files {
		opens = append(opens, uint64(i.Kept()))
	}
	return opens
}
