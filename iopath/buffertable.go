package iopath

const (
	// windowBytes is the distance between the buffers of a windowTable.
	windowBytes = 64 << 20
	// windowOverlapBytes holds the largest Buf. It is a whole number of huge pages, so that the
	// kernel can keep a window as huge pages.
	windowOverlapBytes = (MinArenaBytes + hugePageBytes - 1) / hugePageBytes * hugePageBytes
)

// bufferTable is an arena as the fixed buffers of a ring. The zero value holds no memory.
type bufferTable struct {
	buffers     [][]byte // in the order of their registration
	first       int      // the first buffer that is used for I/O; it starts where the arena does
	strideBytes int      // the distance between the starts of the buffers from there on
}

// windowTable returns a table that is quick to register.
//
// To account for each huge page once, the kernel searches for it among the pages before it in the
// same buffer, and then in all earlier buffers from the first. Before Linux 6.12 it searches in
// steps of 4 KiB, so with large buffers the time is quadratic in the arena's size, for every ring.
//
// Small windows keep the first search short. The second one ends early, because the table starts
// with markers that touch the huge pages: two bytes across every other boundary between them.
func windowTable(a *Arena) bufferTable {
	var markers [][]byte
	lead := int(-address(a.mem) % hugePageBytes) // Older kernels do not align the mapping.
	for at := lead + hugePageBytes; at < len(a.mem); at += 2 * hugePageBytes {
		markers = append(markers, a.mem[at-1:at+1])
	}
	return newBufferTable(markers, a.mem, windowBytes, windowOverlapBytes)
}

// chunkTable returns the table with the fewest buffers, none of which overlap. It is for a kernel
// that refuses a windowTable: Linux 5.10 takes only 1,024 buffers, and small pages count against
// RLIMIT_MEMLOCK once for each buffer that has them.
func chunkTable(a *Arena) bufferTable { return newBufferTable(nil, a.mem, a.chunkPages*pageBytes, 0) }

func newBufferTable(markers [][]byte, mem []byte, strideBytes, overlapBytes int) bufferTable {
	t := bufferTable{buffers: markers, first: len(markers), strideBytes: strideBytes}
	for lo := 0; lo < len(mem); lo += strideBytes {
		t.buffers = append(t.buffers, mem[lo:min(lo+strideBytes+overlapBytes, len(mem))])
	}
	return t
}

// indexOf returns the index of a buffer that holds all of p, or -1. Each Buf has one.
func (t *bufferTable) indexOf(p []byte) int {
	if len(p) == 0 || len(t.buffers) == 0 {
		return -1
	}
	off := address(p) - address(t.buffers[t.first]) // Below the arena, this wraps around.
	n, within := off/uint64(t.strideBytes), int(off%uint64(t.strideBytes))
	if n >= uint64(len(t.buffers)-t.first) {
		return -1
	}
	if i := t.first + int(n); within+len(p) <= len(t.buffers[i]) {
		return i
	}
	return -1
}
