//go:build !amd64 || noasm

package ec

import (
	"hash/crc32"

	"github.com/klauspost/cpuid/v2"
)

// ChecksumKernel names the instructions that compute block checksums on this CPU.
func ChecksumKernel() string {
	if cpuid.CPU.Has(cpuid.CRC32) {
		return "ARMv8 CRC32"
	}
	return "generic"
}

// updateBlock is crc32.Update for at most one block.
func updateBlock(crc uint32, data []byte) uint32 { return crc32.Update(crc, castagnoli, data) }
