package filebackup

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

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

func TestSettingsFormat(t *testing.T) {
	got, err := parseSettings(strings.NewReader(`{"volumes": [{"path": "a/%FF", "quota_bytes": 1, "quota_inodes": 2}],
		"schedules": [{"path": ".", "name": "n", "every_ns": 3, "keep": 4}]}`))
	want := settings{
		Volumes:   []volume{{Path: "a/\xff", QuotaBytes: 1, QuotaInodes: 2}},
		Schedules: []schedule{{Path: ".", Name: "n", Every: 3, Keep: 4}},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if _, err := parseSettings(strings.NewReader(`{"unknown": []}`)); err == nil {
		t.Error("an unknown setting was ignored")
	}
}

func FuzzSettingsStayInDestination(f *testing.F) {
	f.Add(`{"volumes": [{"path": "../x"}, {"path": "/%2E%2E/y"}, {"path": "."}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		s, _ := parseSettings(strings.NewReader(text))
		for _, v := range s.Volumes {
			if _, inside := relative("/to", resolve("/to", v.Path)); !inside {
				t.Errorf("%q leaves the destination", v.Path)
			}
		}
	})
}
