package lease

import (
	"testing"
	"time"
)

func TestReleasedShareRecallsWriters(t *testing.T) {
	tab := NewTable(Config{Term: 1, LeaseTime: time.Second, ShareTime: 9 * time.Second, AskAgain: time.Second, MaxKeys: 10, MaxAll: 10, MaxOpens: 10})
	tab.AddSession(1, true)
	tab.AddSession(2, true)
	epoch, _ := tab.Beat(1, 0, nil, 0, 0, 0)
	tab.Beat(1, epoch, nil, 0, 0, 0)
	tab.Opening(&Wait{}, 1, 7, true, 0)

	var w Wait
	if tab.Share(&w, 2, 8, 0); w.Waiting() {
		t.Error("the open of an unused inode waits")
	}
	tab.Share(&w, 2, 7, 0)
	if due, _ := tab.Due(1, nil, 10, 0); len(due) != 1 || !w.Waiting() {
		t.Errorf("the writer has %d recalls, and the open waits: %t", len(due), w.Waiting())
	}
}
