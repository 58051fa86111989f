package iopath

import (
	"bytes"
	"testing"

	"golang.org/x/sys/unix"
)

// pageWithFreeAlias returns a page whose address, truncated to 32 bits, is not mapped, and a
// function that maps that address.
func pageWithFreeAlias(t *testing.T) (page []byte, mapAlias func()) {
	t.Helper()
	const access, private = unix.PROT_READ | unix.PROT_WRITE, unix.MAP_PRIVATE | unix.MAP_ANONYMOUS
	const alias = 3 << 30
	mem, err := unix.Mmap(-1, 0, 5<<30, access, private|unix.MAP_NORESERVE)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Munmap(mem) })
	return mem[alias-uint32(address(mem)):][:pageBytes], func() {
		_, _, errno := unix.Syscall6(unix.SYS_MMAP, alias, pageBytes, access, private|unix.MAP_FIXED_NOREPLACE, ^uintptr(0), 0)
		if errno != 0 {
			t.Fatal(errno)
		}
		t.Cleanup(func() { _, _, _ = unix.Syscall(unix.SYS_MUNMAP, alias, pageBytes, 0) })
	}
}

func TestMappedIfTruncated(t *testing.T) {
	page, mapAlias := pageWithFreeAlias(t)
	if mappedIfTruncated(page) || mappedIfTruncated(nil) {
		t.Error("an unmapped address is reported as mapped")
	}
	mapAlias()
	if !mappedIfTruncated(page) || !mappedIfTruncated(page[100:]) {
		t.Error("a mapped address is reported as unmapped")
	}
}

// TestDeviceCommandsByIoctl uses memory that the ring must not be given.
func TestDeviceCommandsByIoctl(t *testing.T) {
	f := openDevice(t, true)
	nsid, err := unix.IoctlRetInt(int(f.Fd()), 0x4E40) // NVME_IOCTL_ID
	if err != nil {
		t.Fatal(err)
	}
	r := commandRing(t, nil)
	defer r.Close()
	file := mustRegister(t, r, f)
	page, mapAlias := pageWithFreeAlias(t)
	send := func(opcode uint8, block uint32) int32 {
		cmds := []Command{{Opcode: opcode, NSID: uint32(nsid), P: page, CDW10: block}}
		if err := r.Commands(file, CommandIO, cmds); err != nil {
			t.Fatal(err)
		}
		return cmds[0].Status
	}
	const write, read = 0x01, 0x02
	want := bytes.Repeat([]byte("data"), 128)
	copy(page, want)
	if status := send(write, 7); status != 0 {
		t.Fatalf("write: status %#x", status)
	}
	clear(page)

	mapAlias()
	tail := *r.q.sqTail
	if status := send(read, 7); status != 0 || !bytes.HasPrefix(page, want) {
		t.Errorf("read: status %#x, data %q", status, page[:8])
	}
	if send(read, 1<<31) == 0 {
		t.Error("a read beyond the end succeeded")
	}
	if *r.q.sqTail != tail {
		t.Error("the commands were submitted to the ring")
	}
}

// Package nvme waits for a path after EINVAL, and finishCommand repeats EAGAIN without a limit.
func TestMissingPathIsNotRepeated(t *testing.T) {
	if got := asRingError(unix.EAGAIN); got != unix.EINVAL {
		t.Errorf("an ioctl without a path fails with %v, want the ring's EINVAL", got)
	}
}
