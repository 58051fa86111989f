package fuse

import (
	"context"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

func TestNamesWaitForTheUploadOfAClosedFile(t *testing.T) {
	b, data, back := newWriteBed(t), pattern(1, passBytes), make(chan struct{})
	f := b.openFile("result", os.O_WRONLY|os.O_CREATE)
	_, err := f.Write(data)
	check(t, err)
	outage := func(ctx context.Context, call string, _ cfs.Ino) error {
		if call != "write" {
			return nil
		}
		select {
		case <-back:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	b.m.before.Store(&outage)
	b.s.fs.timeoutNS.Store(int64(100 * time.Millisecond))
	wantErrno(t, "close", f.Close(), unix.EIO)
	wantErrno(t, "a marker during the outage", os.Mkdir(b.path("early"), 0o755), unix.EIO)
	b.s.fs.timeoutNS.Store(0)
	close(back)
	check(t, os.Mkdir(b.path("done"), 0o755))
	b.want("after the marker", b.cluster("result"), data)
	if saved := b.node("result").saved; len(saved) > 0 {
		t.Errorf("%d bytes were given up", len(saved))
	}
}

// The stores follow the last close, so only the push at the end of the pin finds them.
func TestLastUploadOfAMappingIsSavedIfItFails(t *testing.T) {
	b, data := newWriteBed(t), pattern(1, passBytes)
	f := b.openFile("result", os.O_RDWR|os.O_CREATE)
	check(t, f.Truncate(passBytes))
	pages, err := unix.Mmap(int(f.Fd()), 0, passBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	check(t, err)
	check(t, f.Close())
	full := func(_ context.Context, call string, _ cfs.Ino) error {
		if call == "write" {
			return cfs.E(call, cfs.NoSpace, nil)
		}
		return nil
	}
	b.m.before.Store(&full)
	copy(pages, data)
	check(t, unix.Munmap(pages))
	b.written()
	b.want("the recovery file", b.node("result").saved, data)
}
