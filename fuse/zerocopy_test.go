package fuse

import (
	"bytes"
	"context"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// ReadOrSend treats the reads at even offsets as cached, and leaves p untouched for them.
func (f *memFile) ReadOrSend(ctx context.Context, p []byte, off uint64, send func([]byte) bool) (int, bool, error) {
	data := make([]byte, len(p))
	n, err := f.Read(ctx, data, off)
	if err == nil && off%2 == 0 && send(data[:n]) {
		f.m.sent.Add(1)
		return n, true, nil
	}
	return copy(p, data[:n]), false, err
}

func TestZeroCopyReads(t *testing.T) {
	m := newMemFS()
	dir, s := mounted(t, m)
	if !s.fs.zeroCopy.Load() {
		t.Skip("needs FUSE over io_uring on Linux 7.3")
	}
	want := pattern(1, mmapBytes)
	check(t, os.WriteFile(dir+"/f", want, 0o644))
	fd, err := unix.Open(dir+"/f", unix.O_RDONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0)
	check(t, err)
	defer unix.Close(fd)
	readAll := func(how string) {
		for _, off := range []int{0, 1, 4098, len(want) - 101, len(want)} {
			for _, size := range []int{1, 4096, minSendBytes, maxReadBytes, 2 * len(want)} {
				got := make([]byte, size+3)[3:]
				n, err := unix.Pread(fd, got, int64(off))
				if err != nil || !bytes.Equal(got[:n], want[off:min(off+size, len(want))]) {
					t.Fatalf("%s: wrong data for %d bytes at %d: got %d bytes, error %v", how, size, off, n, err)
				}
			}
		}
	}
	readAll("direct")
	if m.sent.Load() == 0 {
		t.Error("no READ was sent from the cache")
	}
	unlockWithWaiters(t, m, dir, 100)
	readAll("in entries that were added for lock waiters")
	_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, 0)
	check(t, err)
	check(t, unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED))
	readAll("through the page cache")
}
