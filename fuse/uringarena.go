package fuse

import (
	"os"

	"golang.org/x/sys/unix"
)

// hugePageBytes is the size of a transparent huge page on a machine with 4 KiB pages.
const hugePageBytes = 2 << 20

// payloadArena holds one payload buffer for each thread of a queue. The buffers are adjacent so
// that they can share huge pages, which make the kernel's page-by-page copy cheaper.
type payloadArena struct {
	mem         []byte
	bufferBytes int
}

func newPayloadArena(buffers, bufferBytes int) (payloadArena, error) {
	// The kernel aligns a mapping to huge pages only if its size is a multiple of them.
	mem, err := mapAnonymous(roundUp(buffers*bufferBytes, hugePageBytes))
	if err == nil && os.Getpagesize() == 4<<10 { // Other huge pages take 32 MiB or more.
		_ = unix.Madvise(mem[:buffers*bufferBytes], unix.MADV_HUGEPAGE) // only a hint
	}
	return payloadArena{mem, bufferBytes}, err
}

func (a payloadArena) buffer(i int) []byte {
	return a.mem[i*a.bufferBytes:][:a.bufferBytes:a.bufferBytes]
}

func (a payloadArena) free() { _ = unix.Munmap(a.mem) }

// mapAnonymous maps n bytes, which take no memory until they are used.
func mapAnonymous(n int) ([]byte, error) {
	mem, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_NORESERVE)
	return mem, os.NewSyscallError("mmap", err)
}
