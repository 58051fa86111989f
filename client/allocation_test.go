package client_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// TestBlocksOfSparseFile checks that no commit changes st_blocks, whatever the dirty data overlaps.
func TestBlocksOfSparseFile(t *testing.T) { inBubble(t, testBlocksOfSparseFile) }

func testBlocksOfSparseFile(t *testing.T) {
	cl := newCluster(t, oneDevice)
	owner := cl.mount(t, exclusiveLeases)
	for name, c := range map[string]*client.Client{"owned": owner, "not owned": cl.mount(t)} {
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
					_, err := c.SetAttr(ctx, me, inoOf(f), cfs.SetSize, cfs.Attr{Size: off})
					must(t, err)
				}
				for range 3 {
					write(t, f, make([]byte, 1+rng.IntN(3000)), rng.Uint64N(40_000))
				}
				cl.wantCommitted(t, c, getAttr(t, c, inoOf(f)))
			}
			must(t, f.Close(ctx))
		})
	}
}

// TestBlocksAfterChmod covers a write after a change of attributes has dropped the cached extents.
func TestBlocksAfterChmod(t *testing.T) { inBubble(t, testBlocksAfterChmod) }

func testBlocksAfterChmod(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	f := create(t, c, "f")
	write(t, f, make([]byte, 2000), 0)
	write(t, f, make([]byte, 2000), 100_000)
	must(t, f.Close(t.Context()))
	other := cl.mount(t)
	f = open(t, other, "f", unix.O_RDWR)
	chmod(t, other, inoOf(f))
	write(t, f, make([]byte, 2000), 0)
	cl.wantCommitted(t, other, getAttr(t, other, inoOf(f)))
	must(t, f.Close(t.Context()))
}

func TestPreallocationIsDeferred(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		c := cl.mount(t, exclusiveLeases)
		for _, mode := range []uint32{0, unix.FALLOC_FL_KEEP_SIZE} {
			for _, written := range []int{0, 1000, 8192} {
				name, data := fmt.Sprint(mode, "-", written), randomBytes(1, written)
				f := create(t, c, name)
				_, commands := cl.countCommands()
				must(t, f.Allocate(ctx, mode, 0, 8192))
				write(t, f, data, 0)
				before, err := f.Attr(ctx)
				must(t, errors.Join(err, f.Sync(ctx)))
				after := cl.attr(inoOf(f))
				if after.Gen = before.Gen; after != before || after.Blocks != 16 || commands() != 1 {
					t.Errorf("%s: %d commands turned\n%+v into\n%+v", name, commands(), before, after)
				}
				if mode == 0 {
					data = append(data, make([]byte, 8192-written)...)
				}
				check(t, c, name, data)
			}
		}
	})
}
