package client

import (
	"context"
	"fmt"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// TestClosedFilesAreCommittedTogether checks that closed files are committed in few commands and
// stay leased. A commit because of their age would have returned the leases.
func TestClosedFilesAreCommittedTogether(t *testing.T) {
	inBubble(t, testClosedFilesAreCommittedTogether)
}

func testClosedFilesAreCommittedTogether(t *testing.T) {
	b := newBed(t, 3)
	c, dir := b.mountBehind(t)
	c.closed.delay = commitClosedAfter
	release := b.stall(t, cfs.OpCreate)
	_, commands := b.commands()
	var files []cfs.Ino
	for k := range 200 {
		files = append(files, untar(t, c, dir, fmt.Sprint(k), []byte("content")))
	}
	eventually(t, "every commit to start", func() bool {
		c.closed.mu.Lock()
		defer c.closed.mu.Unlock()
		return len(c.closed.inodes) == 0
	})
	release()
	for _, i := range files {
		eventually(t, "the commit", func() bool { return b.attr(i).Size == 7 })
		a := b.attr(i)
		if tarred(t, "committed", a, 7); a.Owner != c.session.Load().id {
			t.Errorf("inode %d is leased to session %d", i, a.Owner)
		}
	}
	if n := commands(); n > len(files)/8 {
		t.Errorf("%d commands for %d files", n, len(files))
	}
}

func TestSyncAll(t *testing.T) { inBubble(t, testSyncAll) }

func testSyncAll(t *testing.T) {
	b := newBed(t, 3)
	c, dir := b.mountBehind(t)
	closed := untar(t, c, dir, "closed", []byte("content"))
	f := create(t, c, "open")
	write(t, f, randomBytes(1, 100_000), 0)
	must(t, c.SyncAll(t.Context()))
	if tarred(t, "the closed file", b.attr(closed), 7); b.attr(f.n.ino).Size != 100_000 {
		t.Errorf("the open file: %+v", b.attr(f.n.ino))
	}
	b.refuseStripes.Store(true)
	write(t, f, randomBytes(2, 100_000), 0)
	wantKind(t, c.SyncAll(t.Context()), cfs.NoSpace)
	wantKind(t, f.Sync(t.Context()), cfs.NoSpace)
	must(t, f.Close(t.Context()))
}

func TestDeferredWritesEndWithTheSession(t *testing.T) {
	inBubble(t, testDeferredWritesEndWithTheSession)
}

func testDeferredWritesEndWithTheSession(t *testing.T) {
	b := newBed(t, 3)
	c := b.mount(t)
	f := create(t, c, "f")
	deferredSince := func(opened time.Time) error {
		_, err := f.Write(context.WithValue(t.Context(), OriginKey{}, &Origin{Opened: opened, Deferred: true}), []byte("x"), 0)
		return err
	}
	must(t, deferredSince(f.opened))
	must(t, f.Sync(t.Context()))
	s := c.session.Load()
	b.expire(s.id)
	must(t, c.sessionLost(t.Context(), s))
	wantKind(t, deferredSince(f.opened), cfs.NoSession)
	write(t, f, []byte("a new write is not older than anything"), 0)
	g := open(t, c, "f", unix.O_RDWR)
	must(t, deferredSince(g.opened))
	must(t, g.Close(t.Context()))
	must(t, f.Close(t.Context()))
}
