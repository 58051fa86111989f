package filebackup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
)

func TestFind(t *testing.T) {
	backup := func(id, identity, dir string, tags ...string) Backup {
		return newBackup(restic.Snapshot{ID: id, Tags: append(seriesTags(identity, dir), tags...)})
	}
	series := []Backup{backup("a1", "old", "/"), backup("a2", "old", "/"), backup("b3", "old", "/", incompleteTag)}
	for i, c := range []struct {
		list          []Backup
		name, id, err string
	}{
		{series, "latest", "a2", "<nil>"},
		{[]Backup{backup("a1", "x", "/", "index=1"), backup("a2", "x", "/", "index=2")}, "latest", "a2", "<nil>"},
		{[]Backup{backup("a2", "x", "/", "index=2"), backup("a1", "x", "/", "index=1")}, "latest", "", "a2 is later"},
		{[]Backup{backup("a2", "x", "/", "index=2", incompleteTag), backup("a1", "x", "/", "index=1")}, "latest", "a1", "<nil>"},
		{series, "b", "b3", "<nil>"},
		{series, "a", "", "ambiguous"},
		{series[:1], "", "", "no backup"},
		{series[2:], "latest", "", "no backup"},
		{append(series, backup("c4", "new", "/")), "latest", "", "or a2"},
		{append(series, backup("c4", "old", "/a, b\xff")), "latest", "", `c4 ("/a, b\xff"`},
	} {
		if b, err := find(c.list, c.name); b.ID != c.id || !strings.Contains(fmt.Sprint(err), c.err) {
			t.Errorf("case %d: got %q, %v; want %q, %s", i, b.ID, err, c.id, c.err)
		}
	}
}

func TestBackupFromTheFutureTakesNoPlace(t *testing.T) {
	now := time.Now()
	var series []Backup
	for _, days := range []int{50, 0, -1, -2} {
		series = append(series, newBackup(restic.Snapshot{ID: fmt.Sprint(days), Time: now.AddDate(0, 0, days)}))
	}
	warnings := 0
	keep := Retention{Last: 2}.selectedAt(series, now, func(string) { warnings++ })
	if got := fmt.Sprint(keep); got != "map[-1:true 0:true 50:true]" || warnings != 1 {
		t.Errorf("kept %s with %d warnings", got, warnings)
	}
}
