package session

import (
	"testing"
	"time"
)

func TestSerialRun(t *testing.T) {
	var r serialRun
	now := time.Unix(1, 0)
	// run sends rounds of concurrent requests, and returns how many used a serial connection.
	run := func(rounds, concurrent int, pause time.Duration) (serial int) {
		for range rounds {
			now = now.Add(pause)
			for range concurrent {
				if r.begin(now) {
					serial++
				}
			}
			for range concurrent {
				r.end(now)
			}
		}
		return serial
	}
	for _, step := range []struct {
		name               string
		rounds, concurrent int
		pause              time.Duration
		want               int
	}{
		{"occasional requests", 100, 1, time.Second, 0},
		{"a run", 100, 1, time.Millisecond, 100 - serialRunLength + 1},
		{"one overlap", 1, 2, time.Millisecond, 1},
		{"the run goes on", 10, 1, time.Millisecond, 10},
		{"eight threads", 100, 8, time.Millisecond, 2},
	} {
		if got := run(step.rounds, step.concurrent, step.pause); got != step.want {
			t.Errorf("%s: %d requests used a serial connection, want %d", step.name, got, step.want)
		}
	}
}
