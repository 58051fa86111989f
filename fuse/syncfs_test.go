package fuse

import (
	"context"
	"syscall"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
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
		if got := fs.SyncFS(nil, &gofuse.InHeader{}); got != gofuse.Status(want) || calls != 1 {
			t.Errorf("got %v after %d calls, want errno %d", got, calls, want)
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
	fs.timeoutNS.Store(int64(time.Millisecond))
	in := &gofuse.IoctlIn{Cmd: uint32(mountctl.SyncCommand), Flags: ioctlDir}
	if got := fs.Ioctl(nil, in, nil, nil, nil); got != gofuse.EAGAIN {
		t.Errorf("got %v, want EAGAIN", got)
	}
}
