package fuse

import (
	"bytes"
	"context"
	"encoding/binary"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/internal/mountctl"
)

// TestSyncFS gives the io_uring transport a SYNCFS request, which not every kernel sends.
func TestSyncFS(t *testing.T) {
	m := newMemFS()
	u := &uring{fs: newFileSystem(m.backend(), testLogger(t), NewMetrics(nil))}
	const unique = 42
	in, reply := make([]byte, inHeaderBytes), make([]byte, outHeaderBytes)
	binary.LittleEndian.PutUint32(in[opcodeAt:], opcodeSyncFS)
	binary.LittleEndian.PutUint64(in[uniqueAt:], unique)
	for _, want := range []syscall.Errno{0, syscall.ENOSPC} {
		calls := 0
		m.syncAll = func(context.Context) error {
			if calls++; want != 0 {
				return want
			}
			return nil
		}
		n := u.handle(unique, [][]byte{in, make([]byte, 8)}, reply, nil)
		errno := -int32(binary.LittleEndian.Uint32(reply[opcodeAt:]))
		if n != outHeaderBytes || calls != 1 || errno != int32(want) || binary.LittleEndian.Uint64(reply[uniqueAt:]) != unique {
			t.Errorf("reply %x after %d calls, want errno %d", reply[:n], calls, want)
		}
	}
}

// TestFirstOpenProbesPassthrough covers a file that is created before Mount has returned.
func TestFirstOpenProbesPassthrough(t *testing.T) {
	cache, err := filecache.Open(filecache.Config{Dir: t.TempDir(), ClusterID: "c"})
	check(t, err)
	defer cache.Close()
	var log bytes.Buffer
	fs := newFileSystem(newMemFS().backend(), slog.New(slog.NewTextHandler(&log, nil)), NewMetrics(nil))
	null, err := os.Open(os.DevNull) // fails the probe, which logs one line
	check(t, err)
	defer null.Close()
	fs.kernel, err = newKernelConn(int(null.Fd()))
	check(t, err)
	defer fs.kernel.Close()
	p := newPassthrough(fs, cache)
	defer p.stop()
	for _, step := range []func(){func() { p.leave(p.enterNew(t.Context(), &openFile{ino: 2}, 0o644)) }, p.start} {
		if step(); strings.Count(log.String(), "\n") != 1 {
			t.Fatalf("want one probe, got %q", log.String())
		}
	}
}

func TestSyncCommandTimesOutWithEAGAIN(t *testing.T) {
	m := newMemFS()
	m.syncAll = func(ctx context.Context) error {
		<-ctx.Done()
		return cfs.ContextError(ctx, "sync")
	}
	fs := newFileSystem(m.backend(), testLogger(t), NewMetrics(nil))
	fs.timeout.set(time.Millisecond)
	in := &gofuse.IoctlIn{Cmd: uint32(mountctl.SyncCommand), Flags: ioctlDir}
	if got := fs.Ioctl(nil, in, nil, nil, nil); got != gofuse.EAGAIN {
		t.Errorf("got %v, want EAGAIN", got)
	}
}
