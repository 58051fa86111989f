//go:build !noasm

package ec

import (
	"hash/crc32"

	"github.com/klauspost/cpuid/v2"

	"github.com/claudefs/claudefs/cfs"
)

func hasCLMUL() bool { return cpuid.CPU.Has(cpuid.VPCLMULQDQ) && cpuid.CPU.Has(cpuid.AVX2) }

// ChecksumKernel names the instructions that compute block checksums on this CPU.
func ChecksumKernel() string {
	switch {
	case hasCLMUL():
		return "VPCLMULQDQ"
	case cpuid.CPU.Has(cpuid.SSE42):
		return "SSE4.2"
	}
	return "generic"
}

// updateBlock is crc32.Update for at most one block.
func updateBlock(crc uint32, data []byte) uint32 {
	if len(data) == cfs.BlockSize && hasCLMUL() {
		return updateBlockCLMUL(crc, (*[cfs.BlockSize]byte)(data))
	}
	return crc32.Update(crc, castagnoli, data)
}

// updateBlockCLMUL folds the first half of a block by carry-less multiplication, while the CRC32
// instruction, which runs on other execution units, takes the second half in four streams.
//
//go:noescape
func updateBlockCLMUL(crc uint32, block *[4096]byte) uint32
