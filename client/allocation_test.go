package client

import (
	"math/rand/v2"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// TestBlocksOfSparseFile checks that no commit changes st_blocks, whatever the dirty data overlaps.
func TestBlocksOfSparseFile(t *testing.T) { inBubble(t, testBlocksOfSparseFile) }

func testBlocksOfSparseFile(t *testing.T) {
	b := newBed(t, 3)
	owner, _ := b.mountLeased(t)
	for name, c := range map[string]*Client{"owned": owner, "not owned": b.mount(t)} {
		runStep(t, name, func(t *testing.T) {
			ctx, f, rng := t.Context(), create(t, c, name), rand.New(rand.NewPCG(1, 2))
			for range 100 {
				off, n := rng.Uint64N(40_000), 1+rng.Uint64N(3000)
				switch rng.IntN(6) {
				case 0:
					must(t, f.Allocate(ctx, unix.FALLOC_FL_KEEP_SIZE, off, n))
				case 1:
					must(t, f.Allocate(ctx, unix.FALLOC_FL_KEEP_SIZE|unix.FALLOC_FL_PUNCH_HOLE, off, n))
				case 2:
					_, err := c.SetAttr(ctx, me, f.n.ino, cfs.SetSize, cfs.Attr{Size: off})
					must(t, err)
				}
				for range 3 {
					write(t, f, make([]byte, 1+rng.IntN(3000)), rng.Uint64N(40_000))
				}
				b.wantCommitted(t, c, getAttr(t, c, f.n.ino))
			}
			must(t, f.Close(ctx))
		})
	}
}

func TestAllocationIsBounded(t *testing.T) {
	a := allocation{known: true}
	for i := range uint64(maxAllocatedRanges) {
		a.add(2*i, 2*i+1)
	}
	if !a.known || a.bytes != maxAllocatedRanges {
		t.Fatalf("at the limit: known %v, %d bytes", a.known, a.bytes)
	}
	if a.add(1<<20, 1<<21); a.known || a.ranges != nil {
		t.Errorf("above the limit: known %v, %d ranges", a.known, len(a.ranges))
	}
}

// TestBlocksAfterChmod covers a write after a change of attributes has dropped the cached extents.
func TestBlocksAfterChmod(t *testing.T) { inBubble(t, testBlocksAfterChmod) }

func testBlocksAfterChmod(t *testing.T) {
	b := newBed(t, 3)
	c := b.mount(t)
	f := create(t, c, "f")
	write(t, f, make([]byte, 2000), 0)
	write(t, f, make([]byte, 2000), 100_000)
	must(t, f.Close(t.Context()))
	other := b.mount(t)
	f = open(t, other, "f", unix.O_RDWR)
	chmod(t, other, f.n.ino)
	write(t, f, make([]byte, 2000), 0)
	b.wantCommitted(t, other, getAttr(t, other, f.n.ino))
	must(t, f.Close(t.Context()))
}
