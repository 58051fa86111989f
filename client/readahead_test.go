package client_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestReadAhead(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, testReadAhead)
}

func testReadAhead(t *testing.T) {
	const size, mib = 48 << 20, 1 << 20
	cl := newCluster(t, sixDevices).withoutHooks()
	data := randomBytes(1, size+12345)
	put(t, cl.mount(t), "f", data)
	// run reads n bytes at each offset on a new client, and returns the stripes that were read
	// ahead and the ratio of bytes fetched to bytes read.
	run := func(n int, offsets ...int) (stripes uint64, ratio float64) {
		t.Helper()
		c := cl.mount(t, func(cfg *client.Config) { cfg.NoHedge = true })
		f := open(t, c, "f", unix.O_RDONLY)
		p, total := make([]byte, n), 0
		for _, off := range offsets {
			got, err := f.Read(t.Context(), p, uint64(off))
			must(t, err)
			same(t, "read", p[:got], data[off:min(off+n, len(data))])
			total += got
		}
		must(t, f.Close(t.Context()))
		return counter(t, c, "whole_stripes"), float64(c.Stats().BytesFetched()) / float64(total)
	}
	sequence := func(from, to, step int) (offsets []int) {
		for off := from; off < to; off += step {
			offsets = append(offsets, off)
		}
		return offsets
	}
	swapped := sequence(0, size, mib)
	for i := 2; i < len(swapped); i += 2 {
		swapped[i], swapped[i+1] = swapped[i+1], swapped[i]
	}
	var interleaved []int
	for _, off := range sequence(0, size/2, 64<<10) {
		interleaved = append(interleaved, off, off+size/2)
	}
	for name, test := range map[string]struct {
		n       int
		offsets []int
	}{
		"small reads": {16 << 10, sequence(0, len(data), 16<<10)}, "large reads": {5 * mib, sequence(0, len(data), 5*mib)},
		"reordered": {mib, swapped}, "two streams": {64 << 10, interleaved},
	} {
		if stripes, ratio := run(test.n, test.offsets...); stripes < 4 || ratio > 1.01 {
			t.Errorf("%s: %d stripes read ahead, %.2f bytes fetched for each byte read", name, stripes, ratio)
		}
	}
	if _, ratio := run(mib, sequence(0, 9*mib, mib)...); ratio > 2 {
		t.Errorf("a reader that stops early fetched %.2f bytes for each byte", ratio)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	var random []int
	for range 500 {
		random = append(random, rng.IntN(size/4096)*4096)
	}
	if stripes, ratio := run(4096, random...); stripes != 0 || ratio != 1 {
		t.Errorf("random reads: %d stripes read ahead, %.2f bytes fetched for each byte read", stripes, ratio)
	}
}

// A serial reader of 1 MiB, as the kernel is, must not wait a round trip for each read.
func TestReadAheadHidesLatency(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, func(t *testing.T) {
		const size, mib, roundTrip, maxRoundTrips = 48 << 20, 1 << 20, 20 * time.Millisecond, 10
		cl := newCluster(t, sixDevices)
		put(t, cl.mount(t), "f", randomBytes(1, size))
		c := cl.mount(t, func(cfg *client.Config) { cfg.NoHedge = true })
		// The kernel reads through whichever handle reaches the end of its window.
		handles := [2]*client.File{open(t, c, "f", unix.O_RDONLY), open(t, c, "f", unix.O_RDONLY)}
		for i := range cl.faults {
			cl.faults[i].delay.Store(int64(roundTrip))
		}
		p, start := make([]byte, mib), time.Now()
		for i := range size / mib {
			_, err := handles[i%2].Read(t.Context(), p, uint64(i*mib))
			must(t, err)
		}
		n := time.Since(start) / roundTrip
		if t.Logf("%d round trips", n); n > maxRoundTrips {
			t.Errorf("want at most %d", maxRoundTrips)
		}
	})
}
