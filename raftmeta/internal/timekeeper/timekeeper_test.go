package timekeeper

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
)

func TestIdleTimeIsNoOutage(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		log := controltest.New(t)
		wantOutages := func(want int) {
			t.Helper()
			all, err := control.Read(log, func(r fsm.Reader) (use.Outages, error) { return fsm.Outages(r, time.Now().UnixNano()) })
			if err != nil || len(all) != want {
				t.Errorf("got the outages %v, want %d: %v", all, want, err)
			}
		}
		task := Task(log, time.Now)
		for range 24 * 60 {
			time.Sleep(time.Minute)
			if err := task(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		wantOutages(0)
		time.Sleep(3 * time.Hour)
		wantOutages(1)
	})
}
