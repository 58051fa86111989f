package stripeio

import "testing"

const (
	maxWindow     = 16 << 20
	parallelBytes = maxWindow / 16 * parallelSixteenths
)

func TestParallelReaderGetsNoReadAhead(t *testing.T) {
	const size = 1 << 20
	var s Streams
	var off uint64
	windows := func(reads int, inFlight uint64) (count int) {
		for range reads {
			if !s.Advance(off, size, inFlight, maxWindow).Empty() {
				count++
			}
			off += size
		}
		return count
	}
	for _, step := range []struct {
		name     string
		reads    int
		inFlight uint64
		want     int
	}{
		{"a serial reader", 8, 0, 7},
		{"too few reads in flight", 8, parallelBytes - 1, 8},
		{"a parallel reader", 40, parallelBytes, 0},
		{"a pause in its parallelism", maxWindow/size - 1, 0, 0},
		{"a serial reader again", 8, 0, 8},
	} {
		if got := windows(step.reads, step.inFlight); got != step.want {
			t.Errorf("%s: %d read-ahead windows in %d reads, want %d", step.name, got, step.reads, step.want)
		}
	}
}
