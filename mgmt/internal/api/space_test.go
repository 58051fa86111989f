package api

import (
	"fmt"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin"
)

func TestSnapshotNamesAreRedacted(t *testing.T) {
	for v, mentions := range map[*view]int{userView(): 0, {all: true}: 2} {
		a := &admin.SpaceAccount{Actions: []admin.SpaceAction{
			{Kind: "snapshots", Holder: "1 snapshot of /closed/secret", Step: "Delete secret.", HeldBytes: 12345},
		}}
		v.redactSpace(a)
		if got := fmt.Sprint(a.Actions); strings.Count(got, "secret") != mentions || !strings.Contains(got, "12345") {
			t.Errorf("the actions are %s, want %d names", got, mentions)
		}
	}
}
