package fuse

import "math"

// Background requests are those for which no thread waits in the kernel, mainly read-ahead and
// asynchronous direct I/O. One limit covers the whole mount.
const (
	minBackground = 64
	// backgroundPerCPU leaves half of each queue to other requests if the load is even.
	backgroundPerCPU = maxDepth / 2
)

// defaultBackground returns the default of Config.MaxBackground. Above minBackground, the requests
// fit in half of requestBytes.
func defaultBackground(cpus, requestBytes int) uint16 {
	return uint16(max(minBackground, min(cpus*backgroundPerCPU, requestBytes/2/entryBytes(), math.MaxUint16)))
}
