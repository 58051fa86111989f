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
	"github.com/claudefs/claudefs/internal/rawdisk"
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
	dir := t.TempDir()
	for name, text := range map[string]string{"go.mod": "module example.org/small\n\ngo 1.24\n", "small.go": "package small\n", "sub/text": "words\n"} {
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

func TestBenchPeers(t *testing.T) {
	one, two := t.TempDir(), t.TempDir()
	cfg := peersConfig(t, Peer{"one", one}, Peer{"two", two})
	rep, err := BenchPeers(t.Context(), cfg)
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
	for _, op := range []string{"write", "read", "syncwrite", "stat", "rename", "unlink", "untar", "find", "grep", "diff", "clone", "build", "rm"} {
		if ops[op] != 2 {
			t.Errorf("%s: %d rows, want one for each directory; %v", op, ops[op], rep.Notes)
		}
	}
	if ops["create"] != 8 {
		t.Errorf("create: %d rows", ops["create"])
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
	rep, err := BenchPeers(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	notes := strings.Join(rep.Notes, "\n")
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
	cfg.Rounds = 2
	var random int
	cfg.Progress = func(text string) {
		if strings.Contains(text, RandWrite) {
			random++
		} else if random > 0 && strings.HasPrefix(text, "round") {
			t.Errorf("%q follows random writes", text)
		}
	}
	if _, err := rawdisk.FindFio(); err != nil {
		t.Skip(err)
	}
	if _, err := BenchPeers(t.Context(), cfg); err != nil || random != cfg.Rounds {
		t.Errorf("%d rounds of random writes, error %v", random, err)
	}
}
