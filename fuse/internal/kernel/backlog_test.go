package kernel

import (
	"encoding/binary"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

func TestBacklogEndsWhenTheQueueIsFirstEmpty(t *testing.T) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = unix.Close(fds[0]), unix.Close(fds[1]) }()
	var d Dev
	d.backlog.open.Store(true)
	// serve queues all requests before it reads the first.
	serve := func(want bool, uniques ...uint64) {
		t.Helper()
		for _, unique := range uniques {
			request, _ := binary.Append(nil, binary.LittleEndian, gofuse.InHeader{Unique: unique})
			if _, err := unix.Write(fds[0], request); err != nil {
				t.Fatal(err)
			}
		}
		for _, unique := range uniques {
			if _, err := d.backlog.read(fds[1], make([]byte, inHeaderBytes)); err != nil {
				t.Fatal(err)
			}
			if got := d.InBacklog(unique); got != want {
				t.Errorf("InBacklog(%#x) = %t, want %t", unique, got, want)
			}
		}
	}
	serve(true, uniqueResent|4, uniqueResent|2, 6)
	serve(false, 8, 10)
	if !d.InBacklog(6) {
		t.Error("a request has left the backlog before its reply")
	}
}
