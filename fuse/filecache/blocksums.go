package filecache

import "math/bits"

const (
	// blockSumsBytes is the memory that the block checksums of a full cache should take. A larger
	// cache gets larger blocks, up to maxSumBlockBytes, which bounds what a small read costs.
	blockSumsBytes   = 64 << 20
	maxSumBlockBytes = 128 << 10
	checksumBytes    = 4
	// sumsPerPage is small, because a random reader touches one page with each of its ranges.
	sumsPerPage = 16
)

// sumBlockBytes returns the size of a checksummed block in a cache of the given size. It is a power
// of two, and suits direct I/O.
func sumBlockBytes(limitBytes int64) uint64 {
	wanted := min(max(uint64(limitBytes)/(blockSumsBytes/checksumBytes), blockBytes), maxSumBlockBytes)
	return 1 << bits.Len64(wanted-1)
}

// blockSums computes the checksums of a file's blocks from parts that arrive in any order. Its
// memory grows with those parts, not with the size of the file.
type blockSums struct {
	blockBytes, sizeBytes uint64
	pages                 map[uint64]*[sumsPerPage]checksum
}

func newBlockSums(blockBytes, sizeBytes uint64) blockSums {
	return blockSums{blockBytes, sizeBytes, map[uint64]*[sumsPerPage]checksum{}}
}

// add adds the file's bytes at an offset. Each byte must be added exactly once.
func (s *blockSums) add(p []byte, off uint64) {
	for len(p) > 0 {
		block := off / s.blockBytes
		page := s.pages[block/sumsPerPage]
		if page == nil {
			page = new([sumsPerPage]checksum)
			s.pages[block/sumsPerPage] = page
		}
		left := min((block+1)*s.blockBytes, s.sizeBytes) - off
		n := min(uint64(len(p)), left)
		page[block%sumsPerPage].add(p[:n], left-n)
		p, off = p[n:], off+n
	}
}

// finish returns the checksums of the blocks, and of the whole file. All bytes must have been
// added. blocks is not nil.
func (s *blockSums) finish() (blocks []checksum, whole checksum) {
	blocks = make([]checksum, (s.sizeBytes+s.blockBytes-1)/s.blockBytes)
	for i, page := range s.pages {
		copy(blocks[i*sumsPerPage:], page[:])
	}
	factor := shiftFactor(s.blockBytes)
	for i, sum := range blocks {
		if i == len(blocks)-1 {
			factor = shiftFactor(s.sizeBytes - uint64(i)*s.blockBytes)
		}
		whole = checksum(multiply(uint32(whole), factor)) ^ sum
	}
	return blocks, whole
}
