package client

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// newVolumesBed returns a bed at cfs.LevelVolumes.
func newVolumesBed(t *testing.T) *bed {
	b := newBed(t, 3)
	b.apply(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelVolumes}, cfs.Op{Kind: cfs.OpReap})
	return b
}

func (b *bed) setRootQuota(q cfs.Quota) {
	b.apply(0, cfs.Op{Kind: cfs.OpSetVolume, Ino: cfs.RootIno, Quota: q})
}

// snapshot takes a snapshot of the root directory, and returns the snapshot's root.
func (b *bed) snapshot(name string) cfs.Ino {
	return b.apply(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: name}).Results[0].Attr.Ino
}

func readIn(t *testing.T, c *Client, dir cfs.Ino, name string) []byte {
	t.Helper()
	a, err := c.Lookup(t.Context(), dir, name)
	must(t, err)
	f, err := c.Open(t.Context(), a.Ino, unix.O_RDONLY)
	must(t, err)
	data := readAll(t, f, 1<<20)
	must(t, f.Close(t.Context()))
	return data
}

func TestByteQuotaFailsTheWrite(t *testing.T) { inBubble(t, testByteQuotaFailsTheWrite) }

func testByteQuotaFailsTheWrite(t *testing.T) {
	const piece, pieces = 64 << 10, 100
	b := newVolumesBed(t)
	b.setRootQuota(cfs.Quota{Bytes: piece * pieces})
	c, _ := b.mountLeased(t)
	f := create(t, c, "f")
	data := randomBytes(1, piece*pieces)
	writeIn(t, f, data, 0, piece)
	_, err := f.Write(t.Context(), []byte("x"), piece*pieces)
	wantKind(t, err, cfs.QuotaExceeded)

	write(t, f, data[:piece], 0) // An overwrite needs no room.
	must(t, f.Sync(t.Context()))
	must(t, f.Close(t.Context()))
	check(t, c, "f", data)

	must(t, c.Unlink(t.Context(), me, cfs.RootIno, "f"))
	put(t, c, "g", data)
}

func TestInodeQuotaCountsQueuedCreates(t *testing.T) { inBubble(t, testInodeQuotaCountsQueuedCreates) }

func testInodeQuotaCountsQueuedCreates(t *testing.T) {
	const quota = 50
	b := newVolumesBed(t)
	b.setRootQuota(cfs.Quota{Inodes: quota})
	c, dir := b.mountBehind(t)
	for i := range quota - 2 { // besides the root and dir
		_, err := c.Create(t.Context(), me, dir, fmt.Sprint(i), cfs.ModeRegular|0o644, 0, "", true)
		must(t, err)
	}
	_, err := c.Create(t.Context(), me, dir, "over", cfs.ModeRegular|0o644, 0, "", true)
	wantKind(t, err, cfs.QuotaExceeded)
}

func TestAllocateCountsDirtyData(t *testing.T) { inBubble(t, testAllocateCountsDirtyData) }

func testAllocateCountsDirtyData(t *testing.T) {
	b := newVolumesBed(t)
	b.setRootQuota(cfs.Quota{Bytes: 4 << 20})
	c, _ := b.mountLeased(t)
	dirty, other := create(t, c, "dirty"), create(t, c, "other")
	write(t, dirty, make([]byte, 1<<20), 0)
	wantKind(t, other.Allocate(t.Context(), 0, 0, 4<<20), cfs.QuotaExceeded)
	must(t, other.Allocate(t.Context(), 0, 0, 3<<20))
	must(t, errors.Join(dirty.Close(t.Context()), other.Close(t.Context())))
}

func TestFirstLinkCountsDirtyData(t *testing.T) { inBubble(t, testFirstLinkCountsDirtyData) }

func testFirstLinkCountsDirtyData(t *testing.T) {
	b := newVolumesBed(t)
	dir := b.existing(t, "volume", cfs.ModeDir|0o777)
	b.apply(0, cfs.Op{Kind: cfs.OpSetVolume, Ino: dir, Exclusive: true, Quota: cfs.Quota{Bytes: 1000}})
	c, _ := b.mountLeased(t)
	f, a, err := c.Tmpfile(t.Context(), me, cfs.RootIno, 0o644, false, unix.O_WRONLY)
	must(t, err)
	write(t, f, make([]byte, 1001), 0)
	_, err = c.Link(t.Context(), me, a.Ino, dir, "f")
	wantKind(t, err, cfs.QuotaExceeded)
	must(t, f.Close(t.Context()))
}

func TestDeletedFileDoesNotLiftQuota(t *testing.T) { inBubble(t, testDeletedFileDoesNotLiftQuota) }

func testDeletedFileDoesNotLiftQuota(t *testing.T) {
	b := newVolumesBed(t)
	b.setRootQuota(cfs.Quota{Bytes: 1000})
	c, _ := b.mountLeased(t)
	gone := c.open(b.existing(t, "gone", cfs.ModeRegular))
	defer c.release(gone)
	b.apply(b.sess, cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "gone"})
	must(t, gone.admit(t.Context(), cfs.Room{Bytes: 1}, nil))

	f := create(t, c, "f")
	_, err := f.Write(t.Context(), make([]byte, 1001), 0)
	wantKind(t, err, cfs.QuotaExceeded)
	must(t, f.Close(t.Context()))
}

// Between its sync and the snapshot, a client must not commit a name ahead of a closed file's data.
func TestCloseCommitsAfterSync(t *testing.T) { inBubble(t, testCloseCommitsAfterSync) }

func testCloseCommitsAfterSync(t *testing.T) {
	b := newVolumesBed(t)
	c, _ := b.mountLeased(t)
	c.syncFor(0, 0, &wirepb.Ack{})
	until := c.closed.eagerUntil.Load().Add(time.Hour)
	c.closed.eagerUntil.Store(&until)
	if a := b.attr(untar(t, c, cfs.RootIno, "f", []byte("data"))); a.Size != 4 {
		t.Errorf("the cluster has %d bytes of the closed file", a.Size)
	}
}

func TestNoQuotaNoQueries(t *testing.T) { inBubble(t, testNoQuotaNoQueries) }

func testNoQuotaNoQueries(t *testing.T) {
	b := newVolumesBed(t)
	c, _ := b.mountLeased(t)
	queries := b.queries()
	put(t, c, "f", randomBytes(1, 1<<20))
	if n := queries(cfs.QueryStatfs); n != 0 {
		t.Errorf("%d queries for room without any quota", n)
	}
}

// The root directory's listing and the absence of the name are cached before the snapshot exists.
func TestSnapshotsDirAppears(t *testing.T) { inBubble(t, testSnapshotsDirAppears) }

func testSnapshotsDirAppears(t *testing.T) {
	b := newVolumesBed(t)
	c, _ := b.mountLeased(t)
	ctx := t.Context()
	old := randomBytes(1, 1<<20)
	file := put(t, c, "f", old)
	must(t, c.commitAll(ctx, c.inodes.all()))
	names(t, c, cfs.RootIno)
	_, err := c.Lookup(ctx, cfs.RootIno, cfs.SnapshotsDirName)
	wantKind(t, err, cfs.NotFound)

	root := b.snapshot("s")
	dir, err := c.Lookup(ctx, cfs.RootIno, cfs.SnapshotsDirName)
	must(t, err)
	if got := slices.Concat(names(t, c, cfs.RootIno), names(t, c, dir.Ino)); !slices.Equal(got, []string{"f", "s"}) {
		t.Errorf("the root and its snapshots directory list %q", got)
	}
	must(t, c.Unlink(ctx, me, cfs.RootIno, "f"))
	b.reclaim()
	same(t, "the snapshot", readIn(t, c, root, "f"), old)
	_, err = c.Open(ctx, file.InSnapshot(root.SnapshotSlot()), unix.O_WRONLY)
	wantKind(t, err, cfs.ReadOnly)
}

// A reader that has cached the old extents finds the copy, and the snapshot still shares it.
func TestRelocationKeepsSharing(t *testing.T) { inBubble(t, testRelocationKeepsSharing) }

func testRelocationKeepsSharing(t *testing.T) {
	b := newVolumesBed(t)
	c := b.mount(t)
	reader, _ := b.mountLeased(t)
	data := randomBytes(1, 1<<20)
	file := put(t, c, "f", data)
	root := b.snapshot("s")
	f := open(t, reader, "f", unix.O_RDONLY)
	_, err := f.n.extentsAt(t.Context(), 0)
	must(t, err)

	before := b.extents(file)[0]
	leaving := b.cmap.Load().Devices[0] // No other device can take its slots.
	leaving.Draining = true
	b.apply(0, cfs.Op{Kind: cfs.OpSetDevice, Device: leaving},
		cfs.Op{Kind: cfs.OpSetJob, Job: cfs.Job{Device: leaving.ID, Kind: cfs.JobDrain, State: cfs.JobRunning}})
	b.plan()
	must(t, c.maps.Refresh(t.Context()))
	_, _, err = (&restriper{c: c, log: c.log}).relocate(t.Context())
	must(t, err)
	live, saved := b.extents(file)[0], b.extents(file.InSnapshot(root.SnapshotSlot()))[0]
	if live.PG == before.PG || saved.Stripe != live.Stripe || b.reclaim() == 0 {
		t.Errorf("the extent %+v became %+v, and %+v in the snapshot", before, live, saved)
	}
	same(t, "the snapshot", readIn(t, reader, root, "f"), data)
	same(t, "the open file", readAll(t, f, 1<<20), data)
	must(t, f.Close(t.Context()))
}
