package client_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

// TestClosedFilesAreCommittedTogether checks that closed files are committed in few commands and
// stay leased. A commit because of their age would have returned the leases.
func TestClosedFilesAreCommittedTogether(t *testing.T) {
	inBubble(t, testClosedFilesAreCommittedTogether)
}

func testClosedFilesAreCommittedTogether(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	release := cl.stall(t, cfs.OpCreate)
	_, commands := cl.countCommands()
	var files []cfs.Ino
	for k := range 200 {
		files = append(files, untar(t, c, dir, fmt.Sprint(k), []byte("content")))
	}
	time.Sleep(2 * client.QueueDelay) // Every commit has started by then.
	release()
	for _, i := range files {
		testkit.Eventually(t, "the commit", func() bool { return cl.attr(i).Size == 7 })
		a := cl.attr(i)
		if wantUntarred(t, "committed", a, 7); a.Owner != c.Session() {
			t.Errorf("inode %d is leased to session %d", i, a.Owner)
		}
	}
	if n := commands(); n > len(files)/8 {
		t.Errorf("%d commands for %d files", n, len(files))
	}
}

// A steady series of closes shares commits, and no file waits longer than documented.
func TestClosedFileCommitStartsWithin50ms(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c, dir := cl.mountWriteBehind(t)
		const files, gapMS = 50, 11
		const limit = (50 + 2) * time.Millisecond // The commit crosses the simulated network.
		var closed []cfs.Ino
		var closedAt []time.Time
		committed, commits := 0, 0
		for ms := 0; committed < files; ms++ {
			if ms%gapMS == 0 && len(closed) < files {
				closed = append(closed, untar(t, c, dir, fmt.Sprint(ms), []byte("content")))
				closedAt = append(closedAt, time.Now())
			}
			synctest.Sleep(time.Millisecond)
			before := committed
			for committed < len(closed) && cl.attr(closed[committed]).Size > 0 {
				committed++
			}
			if committed > before {
				commits++
			}
			if committed < len(closed) && time.Since(closedAt[committed]) >= limit {
				t.Fatalf("file %d is not committed %v after its close", committed, limit)
			}
		}
		if commits > files/5 {
			t.Errorf("%d commits for %d files", commits, files)
		}
	})
}

func TestSyncAll(t *testing.T) { inBubble(t, testSyncAll) }

func testSyncAll(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, dir := cl.mountWriteBehind(t)
	closed := untar(t, c, dir, "closed", []byte("content"))
	f := create(t, c, "open")
	write(t, f, randomBytes(1, 100_000), 0)
	must(t, c.SyncAll(t.Context()))
	if wantUntarred(t, "the closed file", cl.attr(closed), 7); cl.attr(inoOf(f)).Size != 100_000 {
		t.Errorf("the open file: %+v", cl.attr(inoOf(f)))
	}
	cl.refuseStripes.Store(true)
	write(t, f, randomBytes(2, 100_000), 0)
	wantKind(t, c.SyncAll(t.Context()), cfs.NoSpace)
	wantKind(t, f.Sync(t.Context()), cfs.NoSpace)
	must(t, f.Close(t.Context()))
}

func TestDeferredWritesEndWithTheSession(t *testing.T) {
	inBubble(t, testDeferredWritesEndWithTheSession)
}

func testDeferredWritesEndWithTheSession(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	f := create(t, c, "f")
	deferredSince := func(opened time.Time) error {
		_, err := f.Write(context.WithValue(t.Context(), client.OriginKey{}, &client.Origin{Opened: opened, Deferred: true}), []byte("x"), 0)
		return err
	}
	must(t, deferredSince(time.Unix(0, f.State().OpenedNS)))
	must(t, f.Sync(t.Context()))
	cl.expire(c.Session())
	noticeExpiry(t, c)
	wantKind(t, deferredSince(time.Unix(0, f.State().OpenedNS)), cfs.NoSession)
	write(t, f, []byte("a new write is not older than anything"), 0)
	g := open(t, c, "f", unix.O_RDWR)
	must(t, deferredSince(time.Unix(0, g.State().OpenedNS)))
	must(t, g.Close(t.Context()))
	must(t, f.Close(t.Context()))
}
