package proxy

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestDelayLineHoldsMoreWithLongerDelay(t *testing.T) {
	data := make([]byte, 1<<10)
	for delay, want := range map[time.Duration]int{
		0:                minQueuedBytes,
		time.Second / 16: minQueuedBytes + lineBytesPerSecond/16,
		time.Hour:        maxQueuedBytes,
	} {
		testkit.Bubble(t, func(t *testing.T) {
			l := newDelayLine()
			go func() {
				defer l.close()
				for range want/len(data) + 1 {
					l.push(chunk{data: data}, delay)
				}
			}()
			synctest.Wait()
			if l.bytes != want || l.closed {
				t.Errorf("delay %v: the queue holds %d bytes, want the sender to block at %d", delay, l.bytes, want)
			}
			got := 0
			for c, ok := l.pop(); ok; c, ok = l.pop() {
				got += len(c.data)
			}
			if got != want+len(data) {
				t.Errorf("delay %v: received %d bytes, want %d", delay, got, want+len(data))
			}
		})
	}
}

func TestForwardedCountsBothDirections(t *testing.T) {
	p, c := start(t)
	roundTrip(t, c, make([]byte, 100_000))
	if to, from := p.Forwarded(); to != 100_000 || from != 100_000 {
		t.Errorf("forwarded %d and %d bytes, want 100000 each", to, from)
	}
}
