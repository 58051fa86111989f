package deleted

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/mgmt/internal/parquetfile"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type fixture struct {
	*Log
	t    *testing.T
	next uint64
}

func newFixture(t *testing.T, maxBytes int64) *fixture {
	f := &fixture{Log: New(Config{Dir: filepath.Join(t.TempDir(), "deleted"), MaxBytes: maxBytes}), t: t, next: 10}
	f.reload()
	must(t, f.Restart(f.next, ""))
	return f
}

func (f *fixture) reload() {
	f.Log = New(f.cfg)
	must(f.t, f.Load())
}

// remove records the removal of names in a directory, some time ago.
func (f *fixture) remove(ago time.Duration, dir string, names ...string) {
	var changes []cfs.Change
	for _, name := range names {
		changes = append(changes, cfs.Change{Kind: cfs.OpUnlink, Index: f.next, TimeNS: time.Now().Add(-ago).UnixNano(), DirPath: dir, Name: name})
	}
	f.next++
	must(f.t, f.Record(f.next-1, f.next, changes, time.Now()))
}

func (f *fixture) find(dir string, limit int) (paths []string, gaps string) {
	since := time.Now().Add(-Retention)
	v, err := f.open(since)
	must(f.t, err)
	defer closeAll(v.files)
	rows, err := v.search(f.t.Context(), &filter{paths: []string{dir}, sinceNS: since.UnixNano()}, limit)
	must(f.t, err)
	for _, r := range rows {
		paths = append(paths, r.rawPath())
	}
	return paths, fmt.Sprint(v.gaps)
}

func (f *fixture) want(gap string, paths ...string) {
	f.t.Helper()
	if got, gaps := f.find("/", 100); !slices.Equal(got, paths) || !strings.Contains(gaps, gap) {
		f.t.Errorf("got %q with the gaps %s; want %q and %q", got, gaps, paths, gap)
	}
}

func TestFewSegmentsKeepTheOrder(t *testing.T) {
	f := newFixture(t, 0)
	var want []string
	for i := range 40 {
		f.remove(0, "/a", fmt.Sprint(i, "\xff"))
		f.remove(0, "/ab", "other")
		want = slices.Insert(want, 0, fmt.Sprint("/a/", i, "\xff"))
	}
	f.reload()
	entries, err := os.ReadDir(f.cfg.Dir)
	must(t, err)
	if got, _ := f.find("/a", 30); !slices.Equal(got, want[:30]) || len(entries) > 8 {
		t.Errorf("found %q in %d files", got, len(entries))
	}
}

func TestRepeatedChangesAreStoredOnce(t *testing.T) {
	f := newFixture(t, 0)
	f.remove(0, "/", "a")
	f.reload()
	f.next--
	f.remove(0, "/", "a")
	f.remove(0, "/", "b")
	f.want("had not begun", "/b", "/a")
	if len(f.m.Gaps) != 1 {
		t.Errorf("the gaps are %v", f.m.Gaps)
	}
}

func TestEveryLossIsAGap(t *testing.T) {
	for gap, lose := range map[string]func(*fixture){
		"overflowed":            func(f *fixture) { f.next = 3; must(f.t, f.Restart(f.next, "the journal overflowed")) },
		"without these records": func(f *fixture) { f.next += 5 },
		"recorded no path":      func(f *fixture) { f.remove(0, "", "unknown") },
		"was damaged": func(f *fixture) {
			f.remove(0, "/", "lost")
			must(f.t, os.WriteFile(f.path(f.m.Segments[0].Name), make([]byte, f.m.Segments[0].Bytes), 0o600))
		},
		"damaged": func(f *fixture) { f.remove(0, "/", "lost"); must(f.t, os.RemoveAll(f.cfg.Dir)) },
	} {
		f := newFixture(t, 0)
		lose(f)
		f.remove(0, "/", "later")
		f.reload()
		f.want(gap, "/later")
	}
}

func TestDamagedManifestKeepsTheFiles(t *testing.T) {
	f := newFixture(t, 0)
	f.remove(0, "/", "a")
	must(t, os.WriteFile(f.path(manifestName), []byte("{"), 0o600))
	f.reload()
	f.remove(0, "/", "b")
	f.want("had not begun", "/b")
	if aside, _ := filepath.Glob(f.cfg.Dir + ".damaged-*/*.parquet"); len(aside) != 1 {
		t.Errorf("set aside %q", aside)
	}
}

func TestRecordsExpireAndStayWithinTheLimit(t *testing.T) {
	const limit = 64 << 10
	f := newFixture(t, limit)
	f.remove(Retention+time.Hour, "/", "expired")
	f.remove(Retention-48*time.Hour, "/", "old")
	f.want("", "/old")
	for range 40 {
		names := make([]string, 200)
		for i := range names {
			names[i] = fmt.Sprint(rand.Uint64())
		}
		f.remove(0, "/many", names...)
	}
	var total int64
	for _, s := range f.m.Segments {
		total += s.Bytes
	}
	if old, gaps := f.find("/old", 1); len(old) > 0 || !strings.Contains(gaps, "size limit") || total > limit || total < limit/2 {
		t.Errorf("%d bytes have %q, and the gaps %s", total, old, gaps)
	}
}

func FuzzManifest(f *testing.F) {
	f.Add([]byte(`{"version":1,"segments":[{"name":"deleted-1.parquet","bytes":9}],"gaps":[{}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		m, err := parseManifest(text)
		if err != nil {
			return
		}
		m.trim(time.Time{}, 1)
		for _, s := range m.Segments {
			if !filepath.IsLocal(s.Name) {
				t.Errorf("accepted %q", s.Name)
			}
		}
	})
}

// The files of release 0.5.0 lack the column dir.
func TestReadsRowsWithoutDirectory(t *testing.T) {
	type oldRow struct {
		Path string `parquet:"path"`
		Ino  uint64 `parquet:"ino,delta"`
	}
	name := filepath.Join(t.TempDir(), "old.parquet")
	_, err := parquetfile.Write(name, func(yield func(oldRow, error) bool) { yield(oldRow{"/a", 7}, nil) })
	must(t, err)
	file, err := os.Open(name)
	must(t, err)
	defer file.Close()
	found, err := searchSegment(file, &filter{paths: []string{"/"}}, 1)
	must(t, err)
	if len(found) != 1 || found[0].Ino != 7 || found[0].Dir != 0 {
		t.Errorf("got %+v", found)
	}
}

func TestTreeReachesBackBeyondTheAgeUpToAPause(t *testing.T) {
	f := newFixture(t, 0)
	f.remove(time.Hour, "/tree", "earlier")
	first := f.next
	f.remove(3*time.Minute, "/tree", strings.Fields("a b c d e f")...)
	dir := cfs.Change{Kind: cfs.OpRmdir, Index: f.next, TimeNS: time.Now().UnixNano(), DirPath: "/", Name: "tree", Attr: cfs.Attr{Mode: cfs.ModeDir}}
	must(t, f.Record(f.next, f.next+1, []cfs.Change{dir}, time.Now()))
	f.want("", "/tree", "/tree/earlier")

	since := time.Now().Add(-time.Minute)
	v, err := f.open(since)
	must(t, err)
	defer closeAll(v.files)
	rows, err := v.search(t.Context(), &filter{paths: []string{"/"}, sinceNS: since.UnixNano()}, 1)
	must(t, err)
	if v.older != 1 || rows[0].firstIndex() != first || rows[0].tree.names != 6 {
		t.Errorf("got the tree %+v after %d older files, want it to begin at %d", rows[0].tree, v.older, first)
	}
}

func TestRecordsExpireOnlyByTheClustersTime(t *testing.T) {
	for name, c := range map[string]struct {
		now      time.Time
		err      error
		segments int
	}{
		"right":                 {now: time.Now()},
		"in doubt":              {now: time.Now(), err: cfs.Busy, segments: 1},
		"this machine is ahead": {now: time.Now().Add(-Retention), segments: 1},
	} {
		f := newFixture(t, 0)
		f.cfg.TrustedTime = func() (time.Time, error) { return c.now, c.err }
		f.remove(Retention+time.Hour, "/a", "old")
		if len(f.m.Segments) != c.segments {
			t.Errorf("%s: %d segments remain, want %d", name, len(f.m.Segments), c.segments)
		}
	}
}
