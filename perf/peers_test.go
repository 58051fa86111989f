package perf

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestParsePeer(t *testing.T) {
	if p, err := ParsePeer("ext4.1=/mnt/a=b"); err != nil || p != (Peer{"ext4.1", "/mnt/a=b"}) {
		t.Errorf("%+v, %v", p, err)
	}
	for text, name := range map[string]string{"/mnt/claudefs/": "claudefs", "here": "here", "./a=b/c": "c"} {
		if p, err := ParsePeer(text); err != nil || p != (Peer{name, text}) {
			t.Errorf("%s: %+v, %v", text, p, err)
		}
	}
	for _, bad := range []string{"", "/", "=/mnt", "a=", "a b=/mnt", "/mnt/a b"} {
		if p, err := ParsePeer(bad); cfs.KindOf(err) != cfs.Usage {
			t.Errorf("%q: %+v, %v", bad, p, err)
		}
	}
}

// smallModule is a tree that git takes and go builds at once.
func smallModule(t *testing.T) string {
	t.Helper()
	return dirWithFiles(t, map[string]string{"go.mod": "module example.org/small\n\ngo 1.24\n", "small.go": "package small\n", "sub/text": "words\n"})
}

func dirWithFiles(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func peersConfig(t *testing.T, peers ...Peer) PeersConfig {
	return PeersConfig{
		Peers: peers, Tree: smallModule(t), Scratch: t.TempDir(), FileBytes: minFileBytes, Files: 20,
		Runtime: Duration(20 * time.Millisecond), Rounds: 1, Seed: 1,
	}
}

// benchPeersBriefly is BenchPeers without the pauses in which caches expire.
func benchPeersBriefly(t *testing.T, cfg PeersConfig) (*Report, error) {
	host, err := newPeerHost("/proc", false)
	if err = errors.Join(err, cfg.check()); err != nil {
		return nil, err
	}
	b := &peerBench{cfg: &cfg, rep: newReport("peers", ""), host: host}
	return b.run(t.Context())
}

func TestBenchPeers(t *testing.T) {
	testkit.NeedPrograms(t, "git", "make")
	one, two := t.TempDir(), t.TempDir()
	cfg := peersConfig(t, Peer{"one", one}, Peer{"two", two})
	rep, err := benchPeersBriefly(t, cfg)
	if err != nil {
		t.Fatal(err)
	}
	ops := map[string]int{}
	for _, row := range rep.Rows {
		if _, ok := row.Median[row.compare[0]]; !ok && !strings.HasPrefix(row.Labels["op"], "rand") { // tmpfs may have no direct I/O
			t.Errorf("%s has no figure; %v", row.Labels, rep.Notes)
		}
		ops[row.Labels["op"]]++
	}
	for op, rows := range map[string]int{
		"write": 1, "read": 1, "syncwrite": 1, "create": 4, "stat": 2, "rename": 1, "unlink": 1, "untar": 1, "find": 1,
		"grep": 3, "diff": 2, "clone": 1, "build": 1, "rm": 1, "status": 1, "make": 1,
	} {
		if ops[op] != 2*rows {
			t.Errorf("%s: %d rows, want %d for each directory; %v", op, ops[op], rows, rep.Notes)
		}
	}
	table := rep.Beside()
	if title := table[0]; !slices.Equal(title[len(title)-3:], []string{"unit", "one", "two"}) {
		t.Errorf("titles %q", title)
	}
	for _, dir := range []string{one, two, cfg.Scratch} {
		if names, err := os.ReadDir(dir); err != nil || len(names) != 0 {
			t.Errorf("left behind: %v, %v", names, err)
		}
	}
}

// What a machine has not got, and what fails in a directory, is said and does not end the bench.
func TestPeersWithout(t *testing.T) {
	cfg := peersConfig(t, Peer{"one", t.TempDir()})
	tar, err := program(t.Context(), "", nil, "sh", "-c", "command -v tar")
	if err != nil {
		t.Fatal(err)
	}
	only := t.TempDir()
	if err := os.Symlink(strings.TrimSpace(tar), filepath.Join(only, "tar")); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", only)
	rep, err := benchPeersBriefly(t, cfg)
	if err != nil {
		t.Fatal(err)
	}
	notes := strings.Join(rep.Notes, "\n")
	if row, ok := rep.find(Labels{"state": "buffered"}); !ok || row.Median[IOPS] <= 0 {
		t.Errorf("buffered reads need no fio, but got %+v", row)
	}
	for _, want := range []string{"fio", "skipping clone and build: git", "op=find in one failed: find"} {
		if !strings.Contains(notes, want) {
			t.Errorf("no word of %q in\n%s", want, notes)
		}
	}
	if row, ok := rep.find(Labels{"op": "untar"}); !ok || row.Median[Seconds] <= 0 {
		t.Errorf("what can be done was not: %+v", row)
	}
	if row, ok := rep.find(Labels{"op": "find"}); !ok || len(row.Median) != 0 {
		t.Errorf("what failed has figures: %+v", row)
	}
}

func TestBeside(t *testing.T) {
	rep := newReport("peers", "")
	base := rep.row(Labels{"op": "write", "engine": "a"}, nil)
	other := rep.row(Labels{"op": "write", "engine": "b"}, base)
	alone := rep.row(Labels{"op": "create", "depth": "8", "engine": "b"}, nil)
	base.compare, other.compare, alone.compare = []Metric{BytesPerSecond}, []Metric{BytesPerSecond}, []Metric{IOPS}
	base.Rounds, other.Rounds, alone.Rounds = []Values{{BytesPerSecond: 5e6}}, []Values{{}}, []Values{{IOPS: 70, P99: 1}}
	want := [][]string{{"op", "depth", "unit", "a", "b"}, {"write", "-", "MB/s", "5.0", "-"}, {"create", "8", "IOPS", "-", "70"}}
	if got := rep.finish().Beside(); !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %q", got)
	}
}

func TestDropTreeForgetsWhatWasJustWritten(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "sub", "new")
	if err := os.Mkdir(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, make([]byte, smallBytes), 0o644); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	// cached reads only what needs no disk.
	cached := func() error {
		_, err := unix.Preadv2(int(f.Fd()), [][]byte{make([]byte, smallBytes)}, 0, unix.RWF_NOWAIT)
		return err
	}
	if err := cached(); errors.Is(err, unix.EOPNOTSUPP) {
		t.Skip("this file system cannot tell what is cached")
	} else if err != nil {
		t.Fatal(err)
	}
	var fs unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &fs); err != nil || fs.Type == unix.TMPFS_MAGIC {
		t.Skipf("its files are nowhere else: %v", err)
	}
	for try := 1; ; try++ { // the kernel keeps a page whose writing has just ended
		if err := dropTree(dir); err != nil {
			t.Fatal(err)
		}
		err := cached()
		if errors.Is(err, unix.EAGAIN) {
			return
		}
		if try == 50 {
			t.Fatalf("it is still in memory: %v", err)
		}
		time.Sleep(time.Millisecond)
	}
}

func TestPeersWriteRandomlyAfterAllOtherRounds(t *testing.T) {
	cfg := peersConfig(t, Peer{"one", t.TempDir()})
	cfg.Rounds, cfg.Jobs = 2, []string{overwriteJobs, largeJobs}
	var synced int
	files := map[string]bool{}
	cfg.Progress = func(text string) {
		switch {
		case strings.Contains(text, ShapeSyncWrite):
			synced++
			dirs, _ := filepath.Glob(filepath.Join(cfg.Peers[0].Dir, "*", "*-*", dataFile))
			for _, path := range dirs {
				files[path] = true
			}
		case synced > 0 && !strings.Contains(text, RandWrite):
			t.Errorf("%q follows random writes", text)
		}
	}
	if _, err := BenchPeers(t.Context(), cfg); err != nil || synced != cfg.Rounds || len(files) != 0 {
		t.Errorf("%d rounds of synced writes found the old files %v, error %v", synced, files, err)
	}
}

func TestMakefileHasNothingToDo(t *testing.T) {
	testkit.NeedPrograms(t, "make")
	d := &peerDir{path: dirWithFiles(t, map[string]string{cloneName + "/a/b.c": "", cloneName + "/odd: $name": "", cloneName + "/.git/index": ""})}
	if err := writeMakefile(t.Context(), d); err != nil {
		t.Fatal(err)
	}
	future := time.Now().Add(time.Hour)
	for _, c := range []struct {
		changed string
		hasWork bool
	}{{".git/index", false}, {"a/b.c", true}} {
		if err := os.Chtimes(d.join(cloneName+"/"+c.changed), future, future); err != nil {
			t.Fatal(err)
		}
		if err := inDir("make", "--no-builtin-rules")(t.Context(), d); (err != nil) != c.hasWork {
			t.Errorf("after a change of %s: got %v", c.changed, err)
		}
	}
}
