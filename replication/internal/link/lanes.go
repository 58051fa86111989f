package link

import (
	"sync"
	"time"
)

// bytesPerLane is the rate, in bytes per second, that the link must deliver for each further bulk
// lane in use. A lane that receives less than relay.BatchBytes within Config.Timeout counts as
// silent, so a slow link must not be divided.
const bytesPerLane = 1 << 20

// lanes are the lanes of a session. They do not change once it is connected.
type lanes struct {
	changes *lane
	bulk    []*lane

	mu        sync.Mutex
	next      int // index of the bulk lane that wins a tie
	sampled   int64
	sampledAt time.Time
	lastRate  float64 // in bytes per second, before sampledAt
}

// pickBulk returns the bulk lane with the fewest calls, among those that the link's rate justifies.
func (ls *lanes) pickBulk(now time.Time) *lane {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	usable := min(1+int(ls.rate(now)/bytesPerLane), len(ls.bulk))
	best := ls.next % usable
	for i := range usable {
		if len(ls.bulk[i].slots) < len(ls.bulk[best].slots) {
			best = i
		}
	}
	ls.next = best + 1
	return ls.bulk[best]
}

// rate returns the bytes per second that the bulk lanes have received lately.
func (ls *lanes) rate(now time.Time) float64 {
	var received int64
	for _, l := range ls.bulk {
		received += l.received.Load()
	}
	// A shorter interval counts as a whole second, so that a burst does not look like a fast link.
	elapsed := now.Sub(ls.sampledAt)
	rate := float64(received-ls.sampled) / max(elapsed, time.Second).Seconds()
	if elapsed >= time.Second {
		ls.sampled, ls.sampledAt, ls.lastRate = received, now, rate
	}
	return max(rate, ls.lastRate)
}
