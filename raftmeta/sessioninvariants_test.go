package raftmeta

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

func TestSessionInvariantsDetectInvalidTransitions(t *testing.T) {
	if !invariants.Enabled {
		t.Skip("needs the build tag invariants")
	}
	for _, tc := range []struct {
		want     string
		from, to liveness
	}{
		{"(2)", liveness{}, liveness{late: true, suspended: true}},
		{"(3)", liveness{fenced: true}, liveness{}},
		{"(4)", liveness{fenced: true, suspended: true}, liveness{fenced: true}},
		{"(4)", liveness{fenced: true}, liveness{fenced: true, lastSeen: time.Now()}},
	} {
		t.Run(tc.want, func(t *testing.T) {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, tc.want) {
					t.Errorf("panic = %s, want invariant %s", got, tc.want)
				}
			}()
			table := sessionTable{open: map[cfs.SessionID]*liveness{1: &tc.from}}
			table.update(1, func(s *liveness) bool {
				*s = tc.to
				return true
			})
		})
	}
}
