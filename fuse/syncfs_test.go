package fuse

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/internal/mountctl"
)

func TestSyncFS(t *testing.T) {
	m := newMemFS()
	fs := newFileSystem(m.backend(), testLogger(t), NewMetrics(nil))
	for _, want := range []syscall.Errno{0, syscall.ENOSPC} {
		calls := 0
		m.syncAll = func(context.Context) error {
			if calls++; want != 0 {
				return want
			}
			return nil
		}
		if got := fs.SyncFS(&gofuse.InHeader{}); got != gofuse.Status(want) || calls != 1 {
			t.Errorf("got %v after %d calls, want errno %d", got, calls, want)
		}
	}
}

// oldKernel has no passthrough.
type oldKernel struct{ backingFiles }

func (oldKernel) OpenBacking(int) (int32, error) { return 0, syscall.ENOTTY }

// TestFirstOpenProbesPassthrough covers a file that is created before Mount has returned.
func TestFirstOpenProbesPassthrough(t *testing.T) {
	cache, err := filecache.Open(filecache.Config{Dir: t.TempDir(), ClusterID: "c"})
	check(t, err)
	defer cache.Close()
	var log bytes.Buffer
	fs := newFileSystem(newMemFS().backend(), slog.New(slog.NewTextHandler(&log, nil)), NewMetrics(nil))
	p := newPassthrough(fs, cache)
	p.kernel = oldKernel{}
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
