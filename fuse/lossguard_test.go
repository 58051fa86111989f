package fuse

import (
	"os"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
	"github.com/claudefs/claudefs/internal/loss"
)

// Not every kernel sends SYNCFS, so the test calls the handler.
func TestSyncFSFailsUntilTheLossIsCleared(t *testing.T) {
	if procIsForeign() {
		t.Skip("/proc does not show this process")
	}
	m := newMemFS()
	fs := newFileSystem(m.backend(), testLogger(t), NewMetrics(nil))
	header := func(uid uint32) *gofuse.InHeader {
		return &gofuse.InHeader{NodeId: uint64(cfs.RootIno), Caller: gofuse.Caller{Owner: gofuse.Owner{Uid: uid}, Pid: uint32(os.Getpid())}}
	}
	want := func(when string, results map[uint32]gofuse.Status) {
		t.Helper()
		for uid, want := range results {
			if first, second := fs.SyncFS(nil, header(uid)), fs.SyncFS(nil, header(uid)); first != want || second != want {
				t.Errorf("%s: user %d gets %v and %v, want %v", when, uid, first, second, want)
			}
		}
	}
	writer := fs.begin(opSyncFS, nil, header(1001)).caller().Writer()
	fs.ledger.Record(loss.Incident{Inodes: []cfs.Ino{cfs.RootIno}, Writers: []loss.Writer{writer}})
	want("after a lost name", map[uint32]gofuse.Status{1001: gofuse.EIO, 1002: gofuse.OK, 0: gofuse.OK})

	file, err := m.Create(t.Context(), cfs.Cred{}, cfs.RootIno, "f", cfs.ModeRegular, 0, "", true)
	check(t, err)
	otherJob := loss.Writer{User: cfs.UserOf(1002), Group: writer.Group + 1}
	fs.ledger.Record(loss.Incident{Kind: loss.Data, Inodes: []cfs.Ino{file.Ino}, Writers: []loss.Writer{otherJob}})
	want("after lost data", map[uint32]gofuse.Status{1002: gofuse.EIO, 1003: gofuse.OK, 0: gofuse.EIO})

	// The inode outlives its name, as in a cluster that has not yet heard of the close.
	_, err = m.Open(t.Context(), file.Ino, os.O_RDONLY)
	check(t, err)
	fs.caches.record(file.Ino, func(n *kernelcache.Record) { n.Open(false) })
	check(t, m.Unlink(t.Context(), cfs.Cred{}, cfs.RootIno, "f"))
	want("while it is open without a name", map[uint32]gofuse.Status{1002: gofuse.EIO})
	fs.caches.record(file.Ino, func(n *kernelcache.Record) { n.Release(false) })
	want("after its removal", map[uint32]gofuse.Status{1001: gofuse.EIO, 1002: gofuse.OK, 0: gofuse.OK})
	fs.ledger.Clear(cfs.AnyUser, func(loss.Writer) bool { return true })
	want("after clearing", map[uint32]gofuse.Status{1001: gofuse.OK})
}
