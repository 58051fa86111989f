// Package clientsize derives the windows of a mount or gateway from its machine.
//
//	w := clientsize.For(sysmem.Total(), runtime.NumCPU())
package clientsize

const (
	// The windows grow in proportion to the cores, from baseCores up to maxScale times as many.
	baseCores = 4
	maxScale  = 16

	minWriteBytes = 32 << 20
	// maxWriteBytes fits, with its parity, into the space that the leader reserves for a session.
	maxWriteBytes = 1280 << 20
)

// Windows are the limits of a client. The fields correspond to those of client.Config.
type Windows struct {
	WriteBytes    int64 // dirty data
	ReadBytes     int64 // the stripe cache
	InFlightBytes int64
	Connections   int // to each server
}

// For returns the defaults for a machine. Together with the heap, they stay below three quarters of
// its memory.
func For(memory int64, cores int) Windows {
	scale := max(1, min(int64(cores/baseCores), maxScale, memory>>32))
	return Windows{
		WriteBytes:    min(max(minWriteBytes, baseHeap(memory)/4>>20<<20)*scale, maxWriteBytes),
		ReadBytes:     min(max(4, scale)<<28, memory/8>>20<<20),
		InFlightBytes: max(2, scale) << 25,
		Connections:   max(4, int(scale)),
	}
}

// baseHeap returns the heap limit of a machine with few cores. The metadata cache of a large tree
// needs 256 MiB, and a lower limit would keep the garbage collector running.
func baseHeap(memory int64) int64 { return min(1<<30, max(memory/4, min(256<<20, memory/2))) }

// HeapBytes returns the soft limit of the heap and the dirty data together. A large window of dirty
// data counts twice, for the buffers and the bookkeeping of its puts.
func HeapBytes(memory, writeBytes int64) int64 {
	base := baseHeap(memory)
	return base + 2*max(0, writeBytes-max(minWriteBytes, base/4))
}
