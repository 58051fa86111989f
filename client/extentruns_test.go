package client

import (
	"math/rand/v2"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRandomReadsReuseExtentRuns(t *testing.T) { inBubble(t, testRandomReadsReuseExtentRuns) }

func testRandomReadsReuseExtentRuns(t *testing.T) {
	const block, blocks = 4096, 2048
	b := newBed(t, 3)
	data := make([]byte, blocks*block)
	writer := b.mount(t)
	put(t, writer, "f", nil)
	w := open(t, writer, "f", unix.O_RDWR)
	// overwrite stores every second block inline: 4 MiB, of which one reply carries 1 MiB.
	overwrite := func(seed uint64) {
		t.Helper()
		fresh := randomBytes(seed, len(data))
		for i := 1; i < blocks; i += 2 {
			p := data[i*block : (i+1)*block]
			copy(p, fresh[i*block:])
			_, err := w.Write(t.Context(), p, uint64(i*block))
			must(t, err)
			if i%8 == 7 {
				must(t, w.Sync(t.Context()))
			}
		}
	}
	reader := b.mount(t)
	f := open(t, reader, "f", unix.O_RDONLY)
	rng := rand.New(rand.NewPCG(1, 2))
	for seed := range uint64(2) { // The second pass must not see runs of the first.
		overwrite(seed)
		before := reader.Stats().inlineBytesFetched.Load()
		p := make([]byte, block)
		for range 1000 {
			off := rng.IntN(blocks) * block
			n, err := f.Read(t.Context(), p, uint64(off))
			must(t, err)
			same(t, "read", p[:n], data[off:off+block])
		}
		if got := (reader.Stats().inlineBytesFetched.Load() - before) >> 20; got < 3 || got > 64 {
			t.Errorf("1,000 reads fetched %d MiB of inline data, want 3 to 64", got)
		}
	}
	must(t, f.Close(t.Context()))
	must(t, w.Close(t.Context()))
}

func TestExtentRunsAreBounded(t *testing.T) {
	var runs extentRuns
	n := new(inode)
	for i := range uint64(2 * maxRuns) {
		runs.add(n, extentCache{valid: true, era: 1, lo: i, hi: i + 1})
	}
	latest := extentCache{valid: true, era: 1}
	if _, ok := runs.find(n, &latest, maxRuns-1); ok {
		t.Error("an old run was not evicted")
	}
	if _, ok := runs.find(n, &latest, maxRuns); !ok {
		t.Error("a recent run was evicted")
	}
	for _, other := range []extentCache{{era: 1}, {valid: true, era: 2}, {valid: true, era: 1, version: 1}} {
		if _, ok := runs.find(n, &other, maxRuns); ok {
			t.Errorf("a run was used although the latest is %+v", other)
		}
	}
}
