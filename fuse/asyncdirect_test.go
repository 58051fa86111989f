package fuse

import (
	"bytes"
	"context"
	"os"
	"runtime"
	"testing"
	"unsafe"

	dto "github.com/prometheus/client_model/go"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// submitWrite starts a write with io_submit(2), and returns a function that waits for it.
func submitWrite(t *testing.T, f *os.File, data []byte) (wait func()) {
	var ring uintptr
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, 1, uintptr(unsafe.Pointer(&ring)), 0); errno != 0 {
		t.Skipf("io_setup: %v", errno)
	}
	t.Cleanup(func() { _, _, _ = unix.Syscall(unix.SYS_IO_DESTROY, ring, 0, 0) })
	// This is struct iocb of linux/aio_abi.h, with IOCB_CMD_PWRITE.
	request := &struct {
		_          [2]uint64
		opcode, _  uint16
		fd         uint32
		buf, bytes uint64
		_          [3]uint64
	}{opcode: 1, fd: uint32(f.Fd()), buf: uint64(uintptr(unsafe.Pointer(&data[0]))), bytes: uint64(len(data))}
	if _, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, ring, 1, uintptr(unsafe.Pointer(&request))); errno != 0 {
		t.Fatalf("io_submit: %v", errno)
	}
	return func() {
		var event [4]int64
		errno := unix.EINTR
		for errno == unix.EINTR {
			_, _, errno = unix.Syscall6(unix.SYS_IO_GETEVENTS, ring, 1, 1, uintptr(unsafe.Pointer(&event)), 0, 0)
		}
		runtime.KeepAlive(request)
		if errno != 0 || event[2] != int64(len(data)) {
			t.Fatalf("the write returns %d: %v", event[2], errno)
		}
	}
}

// Newer kernels drop the pages by themselves. There, only the count of notifications shows a fault.
func TestReadAfterAsyncDirectWriteSeesIt(t *testing.T) {
	const size = 64 << 10
	m := newMemFS()
	m.alone = true
	dir, s := mounted(t, m)
	check(t, os.WriteFile(dir+"/f", pattern(1, size), 0o644))
	reader, err := os.Open(dir + "/f")
	check(t, err)
	defer reader.Close()
	writer, err := os.OpenFile(dir+"/f", os.O_WRONLY|unix.O_DIRECT, 0)
	check(t, err)
	defer writer.Close()
	data, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	check(t, err)
	defer unix.Munmap(data)
	copy(data, pattern(2, size))

	arrived, proceed := make(chan struct{}), make(chan struct{})
	m.before.Store(new(func(_ context.Context, call string, _ cfs.Ino) error {
		if call == "write" {
			close(arrived)
			<-proceed
		}
		return nil
	}))
	wait, got := submitWrite(t, writer, data), make([]byte, size)
	<-arrived
	_, err = reader.ReadAt(got, 0)
	drops := func() float64 {
		var now dto.Metric
		check(t, s.fs.metrics.told[tellInode].Write(&now))
		return now.GetCounter().GetValue()
	}
	before := drops()
	close(proceed)
	wait()
	dropped := drops() > before
	check(t, err)
	_, err = reader.ReadAt(got, 0)
	check(t, err)
	if !bytes.Equal(got, data) || !dropped {
		t.Errorf("the read has the new data: %t; the daemon has dropped pages before its reply: %t", bytes.Equal(got, data), dropped)
	}
}
