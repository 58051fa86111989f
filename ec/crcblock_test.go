package ec

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestUpdateBlockMatchesStandardLibrary(t *testing.T) {
	rng := rand.NewChaCha8([32]byte{})
	buf := make([]byte, cfs.BlockSize+64)
	for i := range 2000 {
		_, _ = rng.Read(buf) // It never fails.
		crc, block := uint32(rng.Uint64()), buf[i%64:][:cfs.BlockSize]
		if got, want := updateBlock(crc, block), crc32.Update(crc, castagnoli, block); got != want {
			t.Fatalf("%s, offset %d: got %#x, want %#x", ChecksumKernel(), i%64, got, want)
		}
	}
}

func BenchmarkUpdateBlock(b *testing.B) {
	standard := func(crc uint32, data []byte) uint32 { return crc32.Update(crc, castagnoli, data) }
	for _, size := range []int{256 << 10, 256 << 20} {
		buf := bytes.Repeat([]byte{1}, size)
		for name, update := range map[string]func(uint32, []byte) uint32{"standard": standard, ChecksumKernel(): updateBlock} {
			b.Run(fmt.Sprintf("%s/%dKiB", name, size>>10), func(b *testing.B) {
				b.SetBytes(cfs.BlockSize)
				for off := 0; b.Loop(); off = (off + cfs.BlockSize) & (size - 1) {
					update(0, buf[off:][:cfs.BlockSize])
				}
			})
		}
	}
}
