package harness

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// BlockLocation is the position of a block on a device.
type BlockLocation struct {
	Device string
	Off    int64
}

// keyBytes is the length of the prefix that identifies a block of random data.
const keyBytes = 32

// FindBlocks scans all devices for the blocks of data, and returns their locations by index.
func FindBlocks(t *testing.T, c *cluster.Cluster, devicesPerNode int, data []byte) map[int][]BlockLocation {
	t.Helper()
	index := map[string]int{}
	for i := 0; i*cfs.BlockSize < len(data); i++ {
		index[string(data[i*cfs.BlockSize:][:keyBytes])] = i
	}
	found := map[int][]BlockLocation{}
	for n := 1; n <= c.Nodes(); n++ {
		for slot := range devicesPerNode {
			path := c.DevicePath(n, slot)
			EachBlock(t, path, func(off int64, block []byte) {
				if i, ok := index[string(block[:keyBytes])]; ok && bytes.Equal(block, data[i*cfs.BlockSize:][:cfs.BlockSize]) {
					found[i] = append(found[i], BlockLocation{path, off})
				}
			})
		}
	}
	return found
}

// EachBlock reads the allocated blocks of a sparse file with direct I/O.
func EachBlock(t *testing.T, path string, fn func(off int64, block []byte)) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	buf := posixcheck.Aligned(t, 1<<20)
	for off := int64(0); ; {
		off, err = unix.Seek(int(f.Fd()), off, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		end, err := unix.Seek(int(f.Fd()), off, unix.SEEK_HOLE)
		if err != nil {
			t.Fatal(err)
		}
		for off < end {
			n, err := f.ReadAt(buf[:min(int64(len(buf)), end-off)], off)
			if n == 0 {
				t.Fatalf("read %s at %d: %v", path, off, err)
			}
			for i := 0; i+cfs.BlockSize <= n; i += cfs.BlockSize {
				fn(off+int64(i), buf[i:i+cfs.BlockSize])
			}
			off += int64(n)
		}
	}
}

// CorruptBlock flips one bit of a block. The server may have the device open.
func CorruptBlock(t *testing.T, p BlockLocation) {
	t.Helper()
	FlipBit(t, p, 8*1234+4)
}

// FlipBit flips the given bit of a block.
func FlipBit(t *testing.T, p BlockLocation, bit int) {
	t.Helper()
	f, err := os.OpenFile(p.Device, os.O_RDWR|unix.O_DIRECT, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	buf := posixcheck.Aligned(t, cfs.BlockSize)
	if _, err := f.ReadAt(buf, p.Off); err != nil {
		t.Fatal(err)
	}
	buf[bit/8] ^= 1 << (bit % 8)
	if _, err := f.WriteAt(buf, p.Off); err != nil {
		t.Fatal(err)
	}
	if err := f.Sync(); err != nil {
		t.Fatal(err)
	}
}
