package fuse

import (
	"context"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
)

// lose has the backend say that something of an inode was lost just now.
func (b *passBed) lose(name string) {
	n := b.node(name)
	b.m.mu.Lock()
	defer b.m.mu.Unlock()
	n.lost = time.Now()
	b.s.fs.ledger.Record(loss.Incident{Inodes: []cfs.Ino{n.attr.Ino}, Cause: cfs.NoSession})
	// The descriptors report the loss even to a job that is not stopped.
	b.s.fs.ledger.Clear(cfs.AnyUser, func(loss.Writer) bool { return true })
}

// TestEveryDescriptorTellsOfLostNames once, if it was open then.
func TestEveryDescriptorTellsOfLostNames(t *testing.T) {
	b := newPassBed(t, 64<<20)
	check(t, os.Mkdir(b.path("dir"), 0o755))
	check(t, os.WriteFile(b.path("file"), nil, 0o644))
	for _, name := range []string{"dir", "file"} {
		early := []*os.File{b.openFile(name, os.O_RDONLY), b.openFile(name, os.O_RDONLY)}
		b.lose(name)
		for _, f := range early {
			wantErrno(t, "fsync of the "+name, f.Sync(), unix.EIO)
			check(t, f.Sync())
		}
		check(t, b.openFile(name, os.O_RDONLY).Sync())
	}
}

// TestLostFromALocalFile: nothing vouches for a local file that has what the cluster lost, until it is emptied.
func TestLostFromALocalFile(t *testing.T) {
	b := newWriteBed(t)
	b.make("pinned", pattern(1, passBytes))
	defer b.passed("pinned").Close()
	to := b.openFile("copy", os.O_WRONLY|os.O_CREATE)
	for _, name := range []string{"pinned", "written"} {
		f := b.openFile(name, os.O_RDWR|os.O_CREATE)
		_, err := f.WriteString("lost")
		check(t, err)
		check(t, f.Sync())
		b.lose(name)
		for range 2 {
			wantErrno(t, "fsync of the "+name, f.Sync(), unix.EIO)
		}
		if name == "written" { // of the other the kernel copies what it reads
			_, err = unix.CopyFileRange(int(f.Fd()), new(int64), int(to.Fd()), nil, 4, 0)
			wantErrno(t, "a copy", err, unix.EIO)
			wantErrno(t, "a rename over another", os.Rename(b.path(name), b.path("pinned")), unix.EIO)
		}
		check(t, f.Truncate(0))
		_, err = f.WriteAt([]byte("lost"), 0)
		check(t, err)
		check(t, f.Sync())
		b.want("written anew", b.cluster(name), []byte("lost"))
	}
}

// TestLostBeforeAShadow: a shadow is a copy of the local file, with what the cluster has lost of it.
func TestLostBeforeAShadow(t *testing.T) {
	b := newPassBed(t, 64<<20)
	b.make("f", pattern(1, passBytes))
	defer b.passed("f").Close()
	_, err := b.openFile("f", os.O_WRONLY).WriteString("lost")
	check(t, err)
	b.lose("f")
	wantErrno(t, "fsync by who may map it", b.openFile("f", os.O_RDWR).Sync(), unix.EIO)
}

// TestLostNamesOutlastAnFsyncGivenUp: its answer is of something else.
func TestLostNamesOutlastAnFsyncGivenUp(t *testing.T) {
	b := newPassBed(t, 64<<20)
	b.s.fs.timeoutNS.Store(int64(100 * time.Millisecond))
	f := b.openFile("f", os.O_WRONLY|os.O_CREATE)
	b.lose("f")
	silent := func(ctx context.Context, call string, _ cfs.Ino) error {
		if call == "sync" {
			<-ctx.Done()
		}
		return ctx.Err()
	}
	b.m.before.Store(&silent)
	wantErrno(t, "fsync without an answer", f.Sync(), unix.EIO)
	b.m.before.Store(nil)
	wantErrno(t, "the next", f.Sync(), unix.EIO)
	check(t, f.Sync())
}

// TestWrittenAgainAfterADoubt: a change that failed may have been done, so the same bytes as before it are news.
func TestWrittenAgainAfterADoubt(t *testing.T) {
	b := newWriteBed(t)
	data := pattern(1, passBytes)
	for name, change := range map[string]func(*os.File) error{
		"setattr":  func(f *os.File) error { return f.Truncate(0) },
		"allocate": func(f *os.File) error { return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_ZERO_RANGE, 0, passBytes) },
	} {
		f := b.openFile(name, os.O_RDWR|os.O_CREATE)
		store := func() {
			_, err := f.WriteAt(data, 0)
			check(t, err)
			check(t, f.Sync())
			b.want(name, b.cluster(name), data)
		}
		store()
		late := func(_ context.Context, call string, ino cfs.Ino) error {
			if call != name {
				return nil
			}
			b.m.mu.Lock()
			defer b.m.mu.Unlock()
			clear(b.m.nodes[ino].pages)
			return cfs.E(call, cfs.IO, nil)
		}
		b.m.before.Store(&late)
		wantErrno(t, name, change(f), unix.EIO)
		b.m.before.Store(nil)
		store()
	}
}

// TestWrittenBeforeItReplaces: the client has all of a file that is renamed over another, though it is still open.
func TestWrittenBeforeItReplaces(t *testing.T) {
	b := newWriteBed(t)
	check(t, os.WriteFile(b.path("f"), []byte("old"), 0o644))
	_, err := b.openFile("next", os.O_WRONLY|os.O_CREATE).WriteString("new")
	check(t, err)
	check(t, os.Rename(b.path("next"), b.path("f")))
	b.want("after the rename", b.cluster("f"), []byte("new"))
}
