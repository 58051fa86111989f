package stream

import "time"

const (
	// minWindow and maxWindow bound the file data that is being read from the peer or stored here, in
	// bytes. At a round trip of 100 ms, they cover 0.67 and 4 GB/s.
	minWindow = 64 << 20
	maxWindow = 384 << 20
	// windowGain is the window in units of bandwidth times delay. The surplus finds more bandwidth.
	windowGain = 2
)

// window sizes the data in flight by the product of bandwidth and delay. The delay is the shortest
// time that a fetch has taken. While the window limits the rate, fetches take about that long, and
// the window doubles. Once the link or the devices limit it, fetches queue, and the window stays.
// The zero value is ready.
type window struct {
	delay   time.Duration // or 0
	product uint64        // of the last sample, in bytes

	// A sample counts the bytes that land after its start.
	sampleStart time.Time
	landed      uint64
}

// size returns the bytes that may be in flight.
func (w *window) size() uint64 { return min(max(windowGain*w.product, minWindow), maxWindow) }

// observe records a fetch from the peer that has succeeded. first is set if nothing was in flight
// when it started.
func (w *window) observe(bytes uint64, start, end time.Time, first bool) {
	// Only a fetch that met no queue may raise the delay. Otherwise a larger window would lengthen
	// the queue, which would enlarge the window again.
	if took := max(end.Sub(start), time.Microsecond); first || took < w.delay || w.delay == 0 {
		w.delay = took
	}
	w.landed += bytes
	// Fetches land in bursts, one for each round trip, so a sample spans more than one.
	if elapsed := end.Sub(w.sampleStart); elapsed >= 2*w.delay {
		w.product = uint64(float64(w.landed) * w.delay.Seconds() / elapsed.Seconds())
		w.sampleStart, w.landed = end, 0
	}
}
