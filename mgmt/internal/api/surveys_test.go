package api

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestLargeStatusIsReused(t *testing.T) {
	for groups, want := range map[int]int{100: 100, 7600: 3} {
		testkit.Bubble(t, func(t *testing.T) {
			var s surveys
			fetches := 0
			fetch := func() (*admin.Status, error) {
				fetches++
				return &admin.Status{Groups: make([]admin.Group, groups)}, nil
			}
			for range 100 {
				s.get(fetch)
				time.Sleep(100 * time.Millisecond)
			}
			if fetches != want {
				t.Errorf("%d groups: %d fetches in 10 s, want %d", groups, fetches, want)
			}
			s.invalidate()
			if s.get(fetch); fetches != want+1 {
				t.Errorf("%d groups: an invalid status was reused", groups)
			}
		})
	}
}
