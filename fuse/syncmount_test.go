package fuse

import (
	"context"
	"os"
	"syscall"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/passthrough"
	"github.com/claudefs/claudefs/internal/loss"
)

// closeFixture calls the handlers of a mount without a kernel.
type closeFixture struct {
	*testing.T
	m  *memFS
	fs *fileSystem
}

func newCloseFixture(t *testing.T, commitOnClose bool) closeFixture {
	m := newMemFS()
	s, err := newServer(&Config{Options: Options{CommitOnClose: commitOnClose}, Logger: testLogger(t)}, m.backend())
	check(t, err)
	return closeFixture{t, m, s.fs}
}

// open opens the file "f" with flags. Unless they have O_CREAT, the file exists already.
func (f closeFixture) open(flags uint32) (cfs.Ino, uint64) {
	if flags&syscall.O_CREAT != 0 {
		var out gofuse.CreateOut
		in := &gofuse.CreateIn{InHeader: gofuse.InHeader{NodeId: uint64(cfs.RootIno)}, Flags: flags, Mode: 0o644}
		f.want("create", f.fs.Create(nil, in, "f", &out), gofuse.OK)
		return cfs.Ino(out.NodeId), out.Fh
	}
	a, err := f.m.Create(f.Context(), cfs.Cred{}, cfs.RootIno, "f", cfs.ModeRegular|0o644, 0, "", true)
	check(f, err)
	var out gofuse.OpenOut
	in := &gofuse.OpenIn{InHeader: gofuse.InHeader{NodeId: uint64(a.Ino)}, Flags: flags}
	f.want("open", f.fs.Open(nil, in, &out), gofuse.OK)
	return a.Ino, out.Fh
}

func (f closeFixture) flush(fh uint64) gofuse.Status { return f.fs.Flush(nil, &gofuse.FlushIn{Fh: fh}) }

func (f closeFixture) want(call string, got, want gofuse.Status) {
	f.Helper()
	if got != want {
		f.Fatalf("%s: got %v, want %v", call, got, want)
	}
}

func TestCommitOnCloseSkipsReaders(t *testing.T) {
	for _, tc := range []struct {
		option  bool
		flags   uint32
		commits int
	}{
		{true, syscall.O_WRONLY, 1},
		{true, syscall.O_RDWR | syscall.O_CREAT, 1},
		{true, syscall.O_RDONLY | syscall.O_CREAT, 1},
		{true, syscall.O_RDONLY | syscall.O_TRUNC, 1},
		{true, syscall.O_RDONLY, 0},
		{false, syscall.O_WRONLY | syscall.O_CREAT, 0},
	} {
		f := newCloseFixture(t, tc.option)
		_, fh := f.open(tc.flags)
		f.want("flush", f.flush(fh), gofuse.OK)
		if got := f.m.count("commit"); got != tc.commits {
			t.Errorf("option %v, flags %#o: %d commits, want %d", tc.option, tc.flags, got, tc.commits)
		}
	}
}

func TestCommitOnCloseReportsFailedCommit(t *testing.T) {
	f := newCloseFixture(t, true)
	_, fh := f.open(syscall.O_WRONLY)
	f.m.before.Store(new(func(_ context.Context, call string, _ cfs.Ino) error {
		if call == "commit" {
			return cfs.NoSpace
		}
		return nil
	}))
	f.want("flush", f.flush(fh), gofuse.Status(syscall.ENOSPC))
}

// The first FLUSH may come from a child process that drops its copy of the descriptor.
func TestCommitOnCloseKeepsLostNamePending(t *testing.T) {
	f := newCloseFixture(t, true)
	ino, fh := f.open(syscall.O_WRONLY | syscall.O_CREAT)
	f.fs.ledger.Record(loss.Incident{Inodes: []cfs.Ino{ino}, Cause: cfs.NoSession})
	f.want("first flush", f.flush(fh), gofuse.EIO)
	f.want("second flush", f.flush(fh), gofuse.EIO)
	f.want("fsync", f.fs.Fsync(nil, &gofuse.FsyncIn{Fh: fh}), gofuse.EIO)
	f.want("flush after fsync", f.flush(fh), gofuse.OK)
}

func TestCommitOnCloseCoversWritePassthrough(t *testing.T) {
	b := &passBed{TB: t, m: newMemFS(), keep: t.TempDir(), metrics: NewMetrics(nil), writes: true}
	b.options.CommitOnClose = true
	b.open(t, 64<<20)
	data, f := pattern(1, 300<<10), b.openFile("f", os.O_WRONLY|os.O_CREATE)
	_, err := f.Write(data)
	check(t, err)
	if b.count(passthrough.Written) != 1 {
		t.Fatal("the file is not passed through")
	}
	committed := make(chan []byte, 1)
	b.m.before.Store(new(func(_ context.Context, call string, _ cfs.Ino) error {
		if call == "commit" {
			select {
			case committed <- b.cluster("f"):
			default:
			}
		}
		return nil
	}))
	check(t, f.Close())
	select {
	case got := <-committed:
		b.want("at the commit", got, data)
	default:
		t.Fatal("close returned without a commit")
	}
}
