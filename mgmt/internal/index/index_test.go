package index

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/mgmt/internal/parquetfile"
	"github.com/claudefs/claudefs/sdk"
)

func TestMain(m *testing.M) {
	if err := testcluster.Main(m.Run); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixture is an index of the shared server, whose rounds the test runs itself.
type fixture struct {
	*indexer
	t    *testing.T
	ctx  context.Context
	fs   *sdk.Client
	home string // the test's directory in the file system
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, ctx: t.Context(), home: "/" + strings.ReplaceAll(t.Name(), "/", "-") + fmt.Sprint(rand.Uint32())}
	servers := []string{os.Getenv("CFS_SERVER")}
	client, err := admin.Dial(f.ctx, admin.Config{Servers: servers, Timeout: time.Minute})
	must(t, err)
	f.fs, err = sdk.Dial(f.ctx, sdk.Config{Servers: servers, User: &sdk.User{}, WriteBehind: true})
	must(t, err)
	must(t, f.fs.Mkdir(f.ctx, f.home, 0o755))
	f.open(Config{Dir: t.TempDir(), Admin: client})
	t.Cleanup(func() {
		ctx := context.Background()
		f.cancelJobs()
		_, err := client.RemoveConsumer(ctx, f.consumer)
		must(t, errors.Join(err, f.Close(), f.fs.Close(ctx), client.Close()))
	})
	f.settle()
	return f
}

func (f *fixture) open(cfg Config) {
	x, err := Open(cfg)
	must(f.t, err)
	f.indexer = x.newIndexer()
}

// restart forgets everything that is not on disk. between runs while the index is closed.
func (f *fixture) restart(between func()) {
	for _, j := range f.jobs {
		<-j.done // Its file stays, as after a crash.
	}
	must(f.t, f.Close())
	between()
	f.open(f.cfg)
}

func (f *fixture) round() {
	f.t.Helper()
	must(f.t, f.fs.Sync(f.ctx))
	for more := true; more; {
		var err error
		more, err = f.step(f.ctx)
		must(f.t, err)
	}
}

// settle runs rounds until no job is left.
func (f *fixture) settle() {
	f.t.Helper()
	for f.round(); len(f.jobs) > 0; f.round() {
		<-f.jobs[0].done
	}
}

func (f *fixture) write(name string, size int) {
	must(f.t, f.fs.WriteFile(f.ctx, path.Join(f.home, name), make([]byte, size), 0o644))
}

func readRows(t *testing.T, paths ...string) (rows []Row) {
	for r, err := range mergeFiles(paths) {
		must(t, err)
		rows = append(rows, r)
	}
	return rows
}

// indexed returns the rows below the test's directory, by path.
func (f *fixture) indexed() map[string]Row {
	s, err := f.Acquire()
	must(f.t, err)
	defer s.Release()
	children := map[uint64][]Row{}
	for _, r := range readRows(f.t, append([]string{s.Base}, s.Deltas...)...) {
		if !r.Deleted {
			children[r.Dir] = append(children[r.Dir], r)
		}
	}
	found := map[string]Row{}
	var walk func(dir uint64, at string)
	walk = func(dir uint64, at string) {
		rows := children[dir]
		delete(children, dir)
		for _, r := range rows {
			name := path.Join("/", at, string(r.NameBytes))
			if strings.HasPrefix(name+"/", f.home+"/") {
				found[name] = r
			}
			walk(r.Ino, name)
		}
	}
	if walk(0, ""); len(children) > 0 {
		f.t.Errorf("rows without a path: %v", children)
	}
	return found
}

// walk returns what a client sees below the test's directory, by path.
func (f *fixture) walk() map[string]fs.FileInfo {
	found := map[string]fs.FileInfo{}
	for todo := []string{f.home}; len(todo) > 0; todo = todo[1:] {
		info, err := f.fs.Lstat(f.ctx, todo[0])
		must(f.t, err)
		if found[todo[0]] = info; info.IsDir() {
			entries, err := f.fs.ReadDir(f.ctx, todo[0])
			must(f.t, err)
			for _, e := range entries {
				todo = append(todo, path.Join(todo[0], e.Name()))
			}
		}
	}
	return found
}

func (f *fixture) checkEqual() {
	f.t.Helper()
	rows := f.indexed()
	for name, info := range f.walk() {
		r, a := rows[name], info.Sys().(*cfs.Attr)
		got := fmt.Sprint(r.Ino, r.Type, r.Mode, r.Nlink, r.UID, r.GID, r.Size, r.Allocated, r.Mtime, r.Ctime, r.Btime)
		want := fmt.Sprint(uint64(a.Ino), TypeName(a.Mode), a.Mode&0o7777, a.Nlink, a.UID, a.GID, a.Size, a.Blocks*512, a.MtimeNS, a.CtimeNS, a.BtimeNS)
		if delete(rows, name); got != want {
			f.t.Errorf("%q: the index has %s, want %s", name, got, want)
		}
	}
	for name := range rows {
		f.t.Errorf("%q is only in the index", name)
	}
}

// change applies a random operation to a small tree. Many of them are refused.
func (f *fixture) change(rng *rand.Rand) {
	name := func() string {
		name := f.home
		for range 1 + rng.IntN(3) {
			name += "/" + []string{"a", "b", "c", "\xff=<"}[rng.IntN(4)]
		}
		return name
	}
	err := []func() error{
		func() error { return f.fs.MkdirAll(f.ctx, name(), 0o750) },
		func() error { return f.fs.WriteFile(f.ctx, name(), make([]byte, rng.IntN(100)), 0o640) },
		func() error { return f.fs.Symlink(f.ctx, "missing/target", name()) },
		func() error { return f.fs.Link(f.ctx, name(), name()) },
		func() error { return f.fs.Rename(f.ctx, name(), name()) },
		func() error { return f.fs.Remove(f.ctx, name()) },
		func() error { return f.fs.Truncate(f.ctx, name(), rng.Int64N(1<<40)) },
		func() error { return f.fs.Chown(f.ctx, name(), rng.IntN(5), rng.IntN(5)) },
		func() error { return f.fs.Chmod(f.ctx, name(), fs.FileMode(rng.IntN(0o1000))) },
	}[rng.IntN(9)]()
	if _, refused := errors.AsType[syscall.Errno](err); !refused {
		must(f.t, err)
	}
}

func TestIndexEqualsTreeAcrossRestarts(t *testing.T) {
	f, rng := newFixture(t), rand.New(rand.NewPCG(1, 2))
	for i := range 60 {
		for range 20 {
			f.change(rng)
		}
		switch {
		case i%11 == 10:
			f.restart(func() {})
		case i == 40:
			f.m.Scanned = time.Time{} // A rescan overlaps the next changes.
		}
		if f.round(); i%5 == 4 {
			f.checkEqual()
		}
	}
	f.settle()
	f.checkEqual()
	if n := len(f.m.Deltas); n >= 2*minMergeFiles {
		t.Errorf("%d deltas are left", n)
	}
	f.restart(func() {})
	if entries, _ := os.ReadDir(f.cfg.Dir); len(entries) != len(f.m.files())+1 {
		t.Errorf("the directory has %v, but the manifest lists %v", entries, f.m.files())
	}
}

func TestDirectoryRenameWritesOneRowBesidesItsParent(t *testing.T) {
	f := newFixture(t)
	must(t, f.fs.MkdirAll(f.ctx, f.home+"/old/sub", 0o755))
	for i := range 50 {
		f.write(fmt.Sprint("old/sub/", i), 1)
	}
	f.settle()
	must(t, f.fs.Rename(f.ctx, f.home+"/old", f.home+"/new"))
	f.round()
	var names []string
	for _, r := range readRows(t, f.path(f.m.Deltas[len(f.m.Deltas)-1].Name)) {
		names = append(names, r.Name)
	}
	if slices.Sort(names); !slices.Equal(names, []string{f.home[1:], "new"}) {
		t.Errorf("the delta has the rows %q", names)
	}
	f.checkEqual()
}

func TestIdleIndexWritesNothingAndRetainsNoChange(t *testing.T) {
	f := newFixture(t)
	f.write("a", 1)
	f.settle()
	before, err := os.Stat(f.path(manifestName))
	must(t, err)
	updated := f.Status().Updated
	f.round()
	after, err := os.Stat(f.path(manifestName))
	must(t, err)
	c, err := f.findConsumer(f.ctx)
	must(t, err)
	if !os.SameFile(before, after) || !f.Status().Updated.After(updated) || c.Behind != 0 {
		t.Errorf("same manifest: %v, status %+v, consumer %+v", os.SameFile(before, after), f.Status(), c)
	}
}

func TestManyLinksAndVolumes(t *testing.T) {
	f := newFixture(t)
	f.write("file", 1)
	for i := range 1100 { // More than one answer holds.
		must(t, f.fs.Link(f.ctx, f.home+"/file", fmt.Sprint(f.home, "/", i)))
	}
	f.write("last", 1)
	must(t, f.fs.Sync(f.ctx))
	v, err := f.cfg.Admin.CreateVolume(f.ctx, f.home+"/volume", cfs.Quota{}, admin.Options{})
	must(t, err)
	f.settle()
	f.checkEqual()
	first := 0
	for _, r := range f.indexed() {
		if r.Nlink > 1000 && r.Link == 0 {
			first++
		}
	}
	if first != 1 || !slices.Contains(f.m.Volumes, uint64(v.Ino)) || f.indexed()[v.Path].Ino != uint64(v.Ino) {
		t.Errorf("%d first links; volumes %v, want %d", first, f.m.Volumes, v.Ino)
	}
}

func TestIndexIsRebuilt(t *testing.T) {
	for name, fault := range map[string]func(f *fixture){
		"directory lost":    func(f *fixture) { must(f.t, os.RemoveAll(f.cfg.Dir)) },
		"manifest damaged":  func(f *fixture) { must(f.t, os.WriteFile(f.path(manifestName), []byte("{"), 0o600)) },
		"delta missing":     func(f *fixture) { must(f.t, os.Remove(f.path(f.m.Deltas[0].Name))) },
		"base damaged":      func(f *fixture) { flipBit(f.t, f.path(f.m.Base.Name)) },
		"older than reader": func(f *fixture) { f.m.Position.Index--; must(f.t, f.m.store(f.cfg.Dir)) },
		"cluster restored": func(f *fixture) {
			f.m.Position.Index, f.m.Acked = 1<<40, 1<<40
			must(f.t, f.m.store(f.cfg.Dir))
		},
		"consumer removed": func(f *fixture) {
			_, err := f.cfg.Admin.RemoveConsumer(f.ctx, f.consumer)
			must(f.t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.write("removed", 1)
			f.settle()
			scanned := f.Status().Scanned
			f.restart(func() { fault(f) })
			must(t, f.fs.Remove(f.ctx, f.home+"/removed"))
			f.write("added", 2)
			f.round()
			if _, err := f.Acquire(); cfs.KindOf(err) != cfs.Busy || f.Status().State != StateBuilding {
				t.Errorf("before the scan is committed: %v, %+v", err, f.Status())
			}
			f.settle()
			f.checkEqual()
			consumers, err := f.cfg.Admin.Consumers(f.ctx)
			if err != nil || len(consumers) != 1 || !f.Status().Scanned.After(scanned) {
				t.Errorf("consumers %v, %v; status %+v", consumers, err, f.Status())
			}
		})
	}
}

func flipBit(t *testing.T, name string) {
	b, err := os.ReadFile(name)
	must(t, err)
	b[len(b)/2] ^= 1
	must(t, os.WriteFile(name, b, 0o600))
}

// fold makes the next round merge the deltas into the base.
func (f *fixture) fold() { f.m.Deltas[0].Rows = 1 << 30 }

func TestCompactionDropsTombstonesAndSparesReaders(t *testing.T) {
	f := newFixture(t)
	f.write("a", 1)
	f.write("b", 1)
	f.settle()
	must(t, f.fs.Remove(f.ctx, f.home+"/a"))
	f.settle()
	s, err := f.Acquire()
	must(t, err)
	f.fold()
	f.settle()
	f.checkEqual()
	if len(f.m.Deltas) > 0 || slices.ContainsFunc(readRows(t, f.path(f.m.Base.Name)), func(r Row) bool { return r.Deleted }) {
		t.Errorf("deltas or tombstones are left: %+v", f.m)
	}
	count := func() int {
		must(t, f.sweep(time.Now().Add(time.Hour)))
		names, err := filepath.Glob(f.path("*.parquet"))
		must(t, err)
		return len(names)
	}
	if n := count(); n != 2+len(s.Deltas) {
		t.Errorf("%d files while a snapshot has %d", n, 1+len(s.Deltas))
	}
	if s.Release(); count() != 1 {
		t.Errorf("%d files after the release", count())
	}
}

func TestDamageFoundByCompactionRebuilds(t *testing.T) {
	f := newFixture(t)
	f.write("a", 1)
	f.settle()
	flipBit(t, f.path(f.m.Deltas[0].Name))
	f.fold()
	f.settle()
	f.checkEqual()
}

func TestFileLostWhileRunningRebuilds(t *testing.T) {
	f := newFixture(t)
	f.write("a", 1)
	f.settle()
	for _, lose := range []func(string) error{os.Remove, func(name string) error { return os.Truncate(name, 0) }} {
		must(t, lose(f.path(f.m.Base.Name)))
		f.settle()
		f.checkEqual()
	}
}

func TestFailedCommitLosesNoChange(t *testing.T) {
	f := newFixture(t)
	f.write("a", 1)
	must(t, f.fs.Sync(f.ctx))
	must(t, errors.Join(os.Remove(f.path(manifestName)), os.MkdirAll(f.path(manifestName+"/x"), 0o700)))
	if _, err := f.step(f.ctx); err == nil {
		t.Fatal("the round succeeded without a manifest")
	}
	if names, _ := filepath.Glob(f.path("*.parquet")); len(names) != len(f.m.files()) {
		t.Errorf("the failed round left %v, but the manifest lists %v", names, f.m.files())
	}
	must(t, os.RemoveAll(f.path(manifestName)))
	f.settle()
	f.checkEqual()
	must(t, f.sweep(time.Now().Add(time.Hour)))
	if names, _ := filepath.Glob(f.path("*.parquet")); len(names) != len(f.m.files()) {
		t.Errorf("the directory has %v, but the manifest lists %v", names, f.m.files())
	}
}

// A disk may have room for deltas, but not for a second base.
func TestDeltasAreMergedWhileTheBaseCannotBeWritten(t *testing.T) {
	f := newFixture(t)
	f.cfg.Interval = time.Hour
	f.write("a", 1)
	f.settle()
	f.fold()
	for _, seq := range []uint64{f.seq + 1, f.seq + 2} { // The round may write a delta first.
		must(t, os.Mkdir(f.path(fmt.Sprintf("base-%d.parquet", seq)), 0o700))
	}
	f.round()
	for i := range 2 * minMergeFiles {
		for _, j := range f.jobs {
			<-j.done
		}
		must(t, f.fs.Mkdir(f.ctx, fmt.Sprint(f.home, "/", i), 0o755))
		must(t, f.fs.Sync(f.ctx))
		if _, err := f.step(f.ctx); !errors.Is(err, syscall.EISDIR) {
			t.Fatalf("round %d reports %v, want the error of the base", i, err)
		}
	}
	if n := len(f.m.Deltas); n >= 2*minMergeFiles {
		t.Errorf("%d deltas are left", n)
	}
	f.checkEqual()
}

func TestRetryPauseDoubles(t *testing.T) {
	var r retry
	for _, want := range []time.Duration{5, 10, 20, 40, 80, 150, 150} {
		if r.record(syscall.ENOSPC, time.Hour); r.pause != want*time.Hour || r.due() {
			t.Errorf("got %+v, want a pause of %d intervals", r, want)
		}
	}
	if r.record(nil, time.Hour); r.err != nil || !r.due() {
		t.Errorf("after a success: %+v", r)
	}
}

func TestOpenRefusesDirectoryInUseAndKeepsOtherFiles(t *testing.T) {
	f := newFixture(t)
	if _, err := Open(f.cfg); cfs.KindOf(err) != cfs.Busy {
		t.Errorf("second Open: %v", err)
	}
	f.restart(func() { must(t, os.WriteFile(f.path("notes.parquet"), nil, 0o600)) })
	_, err := os.Stat(f.path("notes.parquet"))
	must(t, err)
}

func TestMergePolicyBoundsFilesAndRewrites(t *testing.T) {
	const rounds, rows = 20000, 2000
	var deltas []file
	var written int64
	for range rounds {
		deltas = append(deltas, file{Rows: rows})
		if run := mergeable(deltas); run != nil {
			n := countRows(run)
			deltas, written = append(deltas[:len(deltas)-len(run)], file{Rows: n}), written+n
		}
		if len(deltas) > 24 {
			t.Fatalf("%d deltas", len(deltas))
		}
	}
	if each := written / (rounds * rows); each > 8 {
		t.Errorf("each row is rewritten %d times", each)
	}
}

func TestText(t *testing.T) {
	cases := map[string]string{"é\uFFFD": "é\uFFFD", "a\xff\xc3": `a\xff\xc3`, "\uFFFD\x80": "\uFFFD\\x80"}
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		if got := Text(name); got != cases[name] {
			t.Errorf("Text(%q) = %q, want %q", name, got, cases[name])
		}
	}
}

func FuzzParseManifest(f *testing.F) {
	f.Add([]byte(`{"version":1,"base":{"name":"base-1.parquet"},"deltas":[{"name":"delta-2.parquet"}]}`))
	f.Add([]byte(`{"version":1,"base":{"name":"../base-1.parquet"}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		m, err := parseManifest(text)
		if err != nil {
			if !errors.Is(err, parquetfile.ErrDamaged) {
				t.Errorf("error %v", err)
			}
			return
		}
		for _, file := range m.files() {
			if filepath.Base(file.Name) != file.Name {
				t.Errorf("accepted the file %q", file.Name)
			}
		}
	})
}
