package filebackup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs/internal/exclude"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// No pattern excludes the whole directory, or leaves its line in restic's file.
func FuzzExclusions(f *testing.F) {
	f.Add("/**/a/**/[b-c]*", "/x/a")
	f.Fuzz(func(t *testing.T, pattern, dir string) {
		all, _ := exclude.Parse([]string{pattern}, dir)
		var file restic.PatternFile
		addExclusions(&file, all, "/top")
		for line := range strings.Lines(string(file)) {
			if !strings.HasPrefix(path.Clean(strings.TrimSuffix(line, "\n")), "/top/") || all.Match(nil) {
				t.Errorf("%q gives the line %q", pattern, line)
			}
		}
	})
}

func TestInventory(t *testing.T) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		cluster, ctx := testcluster.New(t, testcluster.Options{World: w}), t.Context()
		c := cluster.NewClient(t, client.Config{})
		create := func(dir cfs.Ino, name string, mode, owner uint32, size uint64) cfs.Ino {
			a, err := c.Create(ctx, cfs.Cred{}, dir, name, mode|0o700, 0, "", true)
			if err == nil && size > 0 {
				_, err = c.SetAttr(ctx, cfs.Cred{}, a.Ino, cfs.SetSize|cfs.SetUID, cfs.Attr{Size: size, UID: owner})
			}
			if err != nil {
				t.Fatal(err)
			}
			return a.Ino
		}
		dir := create(cfs.RootIno, "d", cfs.ModeDir, 0, 0)
		create(dir, "a", cfs.ModeRegular, 1, 7<<20)
		create(dir, "b", cfs.ModeRegular, 1, 4<<20)
		create(dir, "c", cfs.ModeRegular, 1, 4<<20)
		create(dir, "other", cfs.ModeRegular, 2, 9<<20)
		create(dir, "huge.tmp", cfs.ModeRegular, 2, 1<<40)
		create(dir, "fifo", cfs.ModeFIFO, 0, 0)
		create(create(dir, "too-long-", cfs.ModeDir, 0, 0), "f", cfs.ModeRegular, 0, 5)
		snapshot, err := cluster.Admin.CreateSnapshot(ctx, "/", "s")
		if err != nil {
			t.Fatal(err)
		}
		inv := inventory{dirs: c, holes: holeBudget{maxBytes: 10 << 20}, maxPathBytes: 10, progress: func(string) {}}
		inv.exclusions, _ = exclude.Parse([]string{"*.tmp"}, "/")
		err = inv.take(ctx, snapshot.Root)
		var skipped []string
		for _, f := range inv.skipped {
			skipped = append(skipped, string(f.Path)+": "+f.Reason)
		}
		if err != nil || inv.totals != (totals{3, 2, 17 << 20}) || !slices.Equal(skipped, []string{"d/a: holes", "d/too-long-: long path"}) {
			t.Errorf("got %v, and skipped %q: %v", inv.totals, skipped, err)
		}
	})
}

func TestOmittedFormat(t *testing.T) {
	got, err := parseOmitted([]byte(`{"version": 1, "excluded": ["%2A.o"], "skipped": [{"path": "a/%FF", "reason": "holes", "ino": "5", "born_ns": 6}]}`))
	if want := newOmitted([]string{"*.o"}, []skippedFile{{"a/\xff", reasonHoles, 5, 6}}, nil); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if _, err := parseOmitted([]byte(`{"version": 2}`)); err == nil {
		t.Error("an unknown version was accepted")
	}
}

func FuzzOmitted(f *testing.F) {
	f.Add([]byte(`{"version": 1, "skipped": [{"path": "../%0A", "ino": "5"}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if o, err := parseOmitted(text); err == nil {
			if again, err := parseOmitted(o.encode()); err != nil || !slices.Equal(again.Skipped, o.Skipped) {
				t.Errorf("%+v came back as %+v: %v", o, again, err)
			}
		}
	})
}

// listing describes backups by ID. "+f" is a file that one holds, and "-f" one that it has skipped.
// The first letter of a name is its inode, which dates from before all backups if it is lowercase.
type listing map[string]string

func (l listing) skipped(_ context.Context, b Backup) (files []skippedFile, _ error) {
	for word := range strings.FieldsSeq(l[b.ID]) {
		if name, ok := strings.CutPrefix(word, "-"); ok {
			f := skippedFile{Path: escaped(name), Ino: cfs.Ino(name[0])}
			if name[0] < 'a' {
				f.BornNS = 1 << 62
			}
			files = append(files, f)
		}
	}
	return files, nil
}

func (l listing) holds(_ context.Context, b Backup, files []skippedFile) (has []bool, _ error) {
	for _, f := range files {
		has = append(has, slices.Contains(strings.Fields(l[b.ID]), "+"+string(f.Path)))
	}
	return has, nil
}

func TestRetention(t *testing.T) {
	for name, c := range map[string]struct {
		keep    Retention
		backups []string // one every 12 hours from Monday, January 26; the IDs count from 0
		want    string
	}{
		"last":                    {Retention{Last: 2}, []string{"", "", ""}, "1 2"},
		"daily":                   {Retention{Daily: 2}, []string{"", "", "", "", ""}, "3 4"},
		"oldest fills a rule":     {Retention{Weekly: 3}, make([]string, 16), "0 13 15"},
		"monthly":                 {Retention{Monthly: 2}, make([]string, 16), "11 15"},
		"incomplete apart":        {Retention{Last: 1}, []string{"", "", "incomplete", "incomplete"}, "1 3"},
		"tagged apart":            {Retention{Last: 1}, []string{"mine", "", ""}, "0 2"},
		"newest checked":          {Retention{Last: 1}, []string{"", "", "unchecked"}, "1 2"},
		"last holder":             {Retention{Last: 1}, []string{"+f", "+f", "-f", "-f"}, "1 3"},
		"holder for each file":    {Retention{Last: 1}, []string{"+f +g", "-f +g", "-f -g"}, "0 1 2"},
		"held again":              {Retention{Last: 1}, []string{"+f", "-f", "+f"}, "2"},
		"held by a kept one":      {Retention{Last: 2}, []string{"+f", "+f", "-f"}, "1 2"},
		"skipped by a kept one":   {Retention{Last: 2}, []string{"+f", "-f", ""}, "0 1 2"},
		"never held":              {Retention{Last: 1}, []string{"", "-F", "-F"}, "2"},
		"replaced by a new file":  {Retention{Last: 1}, []string{"+F", "-F"}, "0 1"},
		"renamed":                 {Retention{Last: 1}, []string{"+f1", "+f1", "-f2"}, "1 2"},
		"renamed while skipped":   {Retention{Last: 1}, []string{"+F1", "-F1", "-F2"}, "0 2"},
		"behind an empty backup":  {Retention{Last: 1}, []string{"+f", "unchecked", "-f"}, "0 1 2"},
		"held by incomplete ones": {Retention{Last: 1}, []string{"incomplete +F", "incomplete +F", "incomplete", "-F"}, "1 2 3"},
	} {
		var series []Backup
		files := listing{}
		for i, text := range slices.Backward(c.backups) {
			s := restic.Snapshot{ID: fmt.Sprint(i), Time: time.Date(2026, 1, 26, 12*i, 0, 0, 0, time.UTC), Tags: []string{checkedTag}}
			switch word, _, _ := strings.Cut(text, " "); word {
			case "unchecked":
				s.Tags = nil
			case incompleteTag, "mine":
				s.Tags = append(s.Tags, word)
			}
			series, files[s.ID] = append(series, newBackup(s)), text
		}
		keep := c.keep.selected(series)
		holders, err := lastHolders(t.Context(), files, series, keep)
		got := slices.AppendSeq(slices.Collect(maps.Keys(keep)), maps.Keys(holders))
		if slices.Sort(got); err != nil || strings.Join(got, " ") != c.want {
			t.Errorf("%s: kept %v, want %s: %v", name, got, c.want, err)
		}
	}
}

func TestRemoveDeadRunDirs(t *testing.T) {
	parent, old := t.TempDir(), time.Now().Add(-time.Hour)
	dead, deadErr := makeRunDir(parent, runPrefix+strings.Repeat("A", 26))
	live, liveErr := makeRunDir(parent, runPrefix+strings.Repeat("B", 26))
	_, newErr := makeRunDir(parent, runPrefix+strings.Repeat("C", 26))
	lock, lockErr := lockRunDir(live)
	if err := errors.Join(deadErr, liveErr, newErr, lockErr, os.Chtimes(dead, old, old), os.Chtimes(live, old, old)); err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	err := removeDeadRunDirs(parent)
	if left, _ := os.ReadDir(parent); err != nil || len(left) != 2 || left[0].Name() != path.Base(live) {
		t.Errorf("left %v, want the locked and the new directory: %v", left, err)
	}
}
