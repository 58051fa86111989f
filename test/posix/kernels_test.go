package posix

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/scrape"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestKernelSemantics checks the two-mount guarantees whose implementation depends on the kernel
// version. hack/vm-test.sh also runs it under emulation on older kernels, so it must stay short.
func TestKernelSemantics(t *testing.T) {
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	a, b := harness.Mount(t, c, "a", "--trace=off", harness.PreferURing()), harness.Mount(t, c, "b", "--trace=off")
	for _, tc := range []struct {
		name string
		run  func(t *testing.T, a, b string)
	}{
		{"appends", checkAtomicAppends},
		{"append under a mapping", checkAppendUnderMapping},
		{"listings", checkListingsAgree},
		{"open during rename", checkOpenDuringRename},
		{"set-ID bits", func(t *testing.T, a, _ string) { posixcheck.SetIDBits(t, a) }},
		{"copy-up", func(t *testing.T, a, _ string) { posixcheck.CopyUp(t, a) }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			must(t, os.Mkdir(filepath.Join(a.Point, tc.name), 0o755))
			tc.run(t, filepath.Join(a.Point, tc.name), filepath.Join(b.Point, tc.name))
		})
	}
	t.Run("coherence", func(t *testing.T) { checkCoherenceSample(t, a, b) })
	t.Run("entry cache", func(t *testing.T) { checkEntriesAreCached(t, a, b) })
}

// checkCoherenceSample runs one case of TestMountsAreCoherent for each kernel cache.
func checkCoherenceSample(t *testing.T, a, b *cluster.Mount) {
	sample := map[string][]string{
		"stat":          {"chmod", "unlink"},
		"absent names":  {"create"},
		"open and read": {"rewrite", "rename over"},
		"readdir":       {"rename"},
		"held open":     {"append"},
		"mapped":        {"write"},
	}
	ran, want := 0, 0
	for _, names := range sample {
		want += len(names)
	}
	for _, look := range looks {
		for _, action := range actions {
			if !slices.Contains(sample[look.name], action.name) {
				continue
			}
			ran++
			t.Run(look.name+" after "+action.name, func(t *testing.T) {
				coherent(t, harness.SharedDir{Name: fmt.Sprint("scene-", ran)}, a, b, a, look.open, action.do)
			})
		}
	}
	if ran != want {
		t.Errorf("ran %d cases, want %d: the sample names a case that does not exist", ran, want)
	}
}

// checkAtomicAppends appends records from both mounts at once and checks that none is torn or lost.
func checkAtomicAppends(t *testing.T, a, b string) {
	const mib = 1 << 20
	page := os.Getpagesize()
	// Without the sysctl, a request holds at most 256 pages of the caller's buffer.
	largestUnaligned := mib
	if _, err := os.Stat("/proc/sys/fs/fuse/max_pages_limit"); err != nil {
		largestUnaligned = min(mib, 255*page+1)
	}
	for i, tc := range []struct{ access, size, misalign, records int }{
		{unix.O_WRONLY, 1000, 0, 15},
		{unix.O_RDWR, 1000, 0, 15},
		{unix.O_WRONLY, mib, 0, 2},
		{unix.O_WRONLY, largestUnaligned, page - 1, 2},
	} {
		name := fmt.Sprint("/log", i)
		must(t, posixcheck.WriteFile(a+name, nil))
		// The first file is opened while no other mount has it open.
		files := []*os.File{
			posixcheck.Open(t, a+name, tc.access|unix.O_APPEND, 0),
			posixcheck.Open(t, b+name, tc.access|unix.O_APPEND, 0),
		}
		done := make(chan error)
		for writer, f := range files {
			go func() { done <- appendRecords(f, writer*tc.records, tc.records, tc.size, tc.misalign) }()
		}
		must(t, errors.Join(<-done, <-done))
		got, err := os.ReadFile(b + name)
		must(t, err)
		intact := map[byte]bool{}
		for record := range slices.Chunk(got, tc.size) {
			if bytes.Count(record, record[:1]) == tc.size {
				intact[record[0]] = true
			}
		}
		if want := 2 * tc.records; len(intact) != want || len(got) != want*tc.size {
			t.Errorf("%+v: %d intact records in %d bytes, want %d", tc, len(intact), len(got), want)
		}
	}
}

// appendRecords writes count records and closes f. Record i repeats the byte first+i, and its
// buffer starts misalign bytes after a page boundary.
func appendRecords(f *os.File, first, count, size, misalign int) error {
	mem, err := unix.Mmap(-1, 0, misalign+size, unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return err
	}
	for i := 0; i < count && err == nil; i++ {
		copy(mem[misalign:], bytes.Repeat([]byte{byte(first + i)}, size))
		_, err = f.Write(mem[misalign:])
	}
	return errors.Join(err, f.Close(), unix.Munmap(mem))
}

// checkAppendUnderMapping checks that an O_APPEND descriptor, which bypasses the page cache, stays
// coherent with a dirty mapping of the file's last page on the same mount.
func checkAppendUnderMapping(t *testing.T, a, b string) {
	must(t, posixcheck.WriteFile(a+"/f", []byte("....")))
	f := posixcheck.Open(t, a+"/f", unix.O_RDWR, 0)
	mem, err := unix.Mmap(int(f.Fd()), 0, harness.PageBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(mem)
	log := posixcheck.Open(t, a+"/f", unix.O_RDWR|unix.O_APPEND, 0)

	mem[0] = 'a'
	got := make([]byte, 4)
	if _, err := log.ReadAt(got, 0); err != nil || string(got) != "a..." {
		t.Errorf("read %q (%v) after a store to the mapping, want %q", got, err, "a...")
	}
	mem[1] = 'b'
	_, err = log.WriteString("tail")
	must(t, err)
	const want = "ab..tail"
	if got := string(mem[:len(want)]); got != want {
		t.Errorf("the mapping shows %q after the append, want %q", got, want)
	}
	must(t, errors.Join(unix.Msync(mem, unix.MS_SYNC), log.Close()))
	posixcheck.SameBytes(t, "on the other mount", b+"/f", []byte(want))

	// A private mapping fills the page cache through the appending descriptor.
	log = posixcheck.Open(t, b+"/f", unix.O_RDWR|unix.O_APPEND, 0)
	private, err := unix.Mmap(int(log.Fd()), 0, len(want), unix.PROT_READ, unix.MAP_PRIVATE)
	must(t, err)
	defer unix.Munmap(private)
	if string(private) != want {
		t.Errorf("a private mapping shows %q, want %q", private, want)
	}
}

// checkListingsAgree lists a directory that needs several READDIR requests while the other mount
// changes it. Each name that exists throughout must be returned exactly once.
func checkListingsAgree(t *testing.T, a, b string) {
	const files = 60
	name := func(i int) string { return fmt.Sprintf("%0200d", i) }
	for i := range files {
		must(t, os.WriteFile(filepath.Join(a, name(2*i)), nil, 0o644))
	}
	dir := posixcheck.Open(t, b, unix.O_RDONLY|unix.O_DIRECTORY, 0)
	seen := map[string]int{}
	buf := make([]byte, 4096)
	for round := 0; ; round++ {
		n, err := unix.Getdents(int(dir.Fd()), buf)
		must(t, err)
		if n == 0 {
			break
		}
		_, _, names := unix.ParseDirent(buf[:n], -1, nil)
		for _, name := range names {
			seen[name]++
		}
		if round < 2 {
			must(t, os.WriteFile(filepath.Join(a, name(2*round+1)), nil, 0o644))
		}
	}
	for i := range files {
		if n := seen[name(2*i)]; n != 1 {
			t.Errorf("file %d was listed %d times", 2*i, n)
		}
	}
	for _, dir := range []string{a, b} {
		if list, err := os.ReadDir(dir); err != nil || len(list) != files+2 {
			t.Errorf("%s lists %d entries (%v), want %d", dir, len(list), err, files+2)
		}
	}
}

// checkOpenDuringRename opens a file in a loop while the other mount replaces it by rename. Every
// open must find a complete version, and none older than the last rename that has returned.
func checkOpenDuringRename(t *testing.T, a, b string) {
	const versions = 10
	replace := func(version int) error {
		return errors.Join(os.WriteFile(a+"/tmp", fmt.Appendf(nil, "%d.", version), 0o644),
			os.Rename(a+"/tmp", a+"/state"))
	}
	must(t, replace(0))
	var published atomic.Int64
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		for version := 1; version <= versions; version++ {
			if err := replace(version); err != nil {
				t.Error(err)
				return
			}
			published.Store(int64(version))
		}
	})
	for oldest := int64(0); oldest < versions && !t.Failed(); {
		oldest = published.Load()
		text, err := os.ReadFile(b + "/state")
		must(t, err)
		var version int64
		if _, err := fmt.Sscanf(string(text), "%d.", &version); err != nil || version < oldest {
			t.Errorf("read %q after version %d was published", text, oldest)
		}
	}
}

// checkEntriesAreCached counts the LOOKUP requests of repeated stat calls on a deep path.
func checkEntriesAreCached(t *testing.T, a, b *cluster.Mount) {
	const path, depth, stats = "1/2/3/4", 4, 500
	must(t, os.MkdirAll(filepath.Join(a.Point, "deep", path), 0o755))
	// Start below the root, whose entries the other mount has just changed.
	dir := posixcheck.DirFD(t, filepath.Join(b.Point, "deep"))
	lookups := func() float64 {
		samples, err := scrape.Read(t.Context(), b.Metrics, "")
		must(t, err)
		for _, s := range samples {
			if s.Name == "claudefs_fuse_requests_total" && strings.Contains(s.Labels, `"lookup"`) {
				return s.Value
			}
		}
		t.Fatal("the mount does not count LOOKUP requests")
		return 0
	}
	before := lookups()
	for range stats {
		must(t, unix.Fstatat(dir, path, new(unix.Stat_t), 0))
	}
	// Entries expire during a slow run, so allow a quarter of the requests of an uncached walk.
	n := lookups() - before
	if most := float64(depth * stats / 4); n < depth || n > most {
		t.Errorf("%d walks of %s took %v LOOKUP requests, want %d to %v", stats, path, n, depth, most)
	}
	t.Logf("%v LOOKUP requests", n)
}
