package iopath

import (
	"bytes"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

// unalignedArenas returns arenas of more than two windows, at different offsets in a huge page.
func unalignedArenas(t *testing.T) (arenas []*Arena) {
	mem := testArena(t, 2*windowBytes+5*hugePageBytes).mem
	for _, skip := range []int{0, pageBytes, hugePageBytes / 2, hugePageBytes - pageBytes} {
		arenas = append(arenas, &Arena{mem: mem[skip:]})
	}
	return arenas
}

func TestWindowTableHoldsEveryBuf(t *testing.T) {
	for _, a := range unalignedArenas(t) {
		table := windowTable(a)
		for off := 0; off < len(a.mem); off += pageBytes {
			p := a.mem[off:min(off+MinArenaBytes, len(a.mem))]
			i := table.indexOf(p)
			if i < 0 {
				t.Fatalf("no buffer holds offset %d", off)
			}
			b := table.buffers[i]
			if address(p) < address(b) || address(p)+uint64(len(p)) > address(b)+uint64(len(b)) {
				t.Fatalf("buffer %d does not hold offset %d", i, off)
			}
		}
		for _, p := range [][]byte{nil, make([]byte, 10), a.mem[:2*windowBytes]} {
			if i := table.indexOf(p); i != -1 {
				t.Errorf("%d bytes that no buffer holds were found in buffer %d", len(p), i)
			}
		}
	}
}

// A huge page without a marker costs a search of the whole table, which only the last one may.
func TestMarkersTouchHugePages(t *testing.T) {
	for _, a := range unalignedArenas(t) {
		table := windowTable(a)
		touched := map[uint64]bool{}
		for _, m := range table.buffers[:table.first] {
			touched[address(m)/hugePageBytes], touched[address(m[len(m)-1:])/hugePageBytes] = true, true
		}
		first := (address(a.mem) + hugePageBytes - 1) / hugePageBytes
		end := (address(a.mem) + uint64(len(a.mem))) / hugePageBytes
		for page := first; page < end-1; page++ {
			if !touched[page] {
				t.Errorf("huge page %d of %d has no marker", page-first, end-first)
			}
		}
	}
}

func TestFixedTransfersAcrossWindows(t *testing.T) {
	testkit.NeedIOURing(t)
	a := testArena(t, windowBytes+2*hugePageBytes)
	plain := mustRing(t, RingConfig{})
	defer plain.Close()
	if err := plain.registerBuffers(chunkTable(a)); err != nil {
		t.Skipf("cannot register the arena: %v", err)
	}
	// No kernel takes this many buffers.
	refused := bufferTable{buffers: slices.Repeat([][]byte{a.mem[:1]}, 1<<16)}
	for name, tables := range map[string][]bufferTable{
		"windows":  {windowTable(a)},
		"fallback": {refused, chunkTable(a)},
	} {
		t.Run(name, func(t *testing.T) {
			r := mustRing(t, RingConfig{})
			defer r.Close()
			if err := r.registerBuffers(tables...); err != nil {
				t.Fatal(err)
			}
			file := mustRegister(t, r, testFile(t, 0))
			from := a.mem[windowBytes-pageBytes:][:MinArenaBytes]
			to := a.mem[len(a.mem)-MinArenaBytes:]
			if r.buffers.indexOf(from) < 0 || r.buffers.indexOf(to) < 0 {
				t.Fatal("the memory is not registered")
			}
			fillRandom(from, 1)
			clear(to)
			if err := r.WriteMany(file, []WriteOp{{P: from}}); err != nil {
				t.Fatal(err)
			}
			if n, err := r.Read(file, to, 0); err != nil || !bytes.Equal(from, to) {
				t.Errorf("read %d bytes (%v), which differ from those written", n, err)
			}
		})
	}
}

// BenchmarkRegisterArena measures what each drive's ring costs at the start of a large server.
func BenchmarkRegisterArena(b *testing.B) {
	a := testArena(b, 2<<30)
	clear(a.mem)
	for name, table := range map[string]bufferTable{"windows": windowTable(a), "chunks": chunkTable(a)} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				r := mustRing(b, RingConfig{})
				if err := r.registerBuffers(table); err != nil {
					b.Fatal(err)
				}
				r.Close()
			}
		})
	}
}
