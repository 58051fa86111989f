package mount

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// cacheWithoutPassthrough returns a cache directory on overlayfs, from which no kernel passes reads
// through.
func cacheWithoutPassthrough(t *testing.T) string {
	t.Helper()
	testkit.NeedRoot(t)
	base := t.TempDir()
	must(t, unix.Mount("tmpfs", base, "tmpfs", 0, "")) // An upper layer cannot be on overlayfs.
	t.Cleanup(func() { must(t, unix.Unmount(base, unix.MNT_DETACH)) })
	for _, dir := range []string{"lower", "upper", "work", "merged"} {
		must(t, os.Mkdir(filepath.Join(base, dir), 0o700))
	}
	layers := fmt.Sprintf("lowerdir=%[1]s/lower,upperdir=%[1]s/upper,workdir=%[1]s/work", base)
	must(t, unix.Mount("overlay", base+"/merged", "overlay", 0, layers))
	return base + "/merged"
}

func fetchedBytes(t *testing.T, m *cluster.Mount) int {
	t.Helper()
	return counter(t, m, "client_bytes_fetched_total", "")
}

func awaitCopies(t *testing.T, m *cluster.Mount, want int) {
	t.Helper()
	testkit.Eventually(t, "the files are cached", func() bool { return counter(t, m, "filecache_files", "") == want })
}

// readUncached reads a whole file through a descriptor, past the kernel's pages.
func readUncached(t *testing.T, f *os.File) []byte {
	t.Helper()
	must(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	data, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<40))
	must(t, err)
	return data
}

func TestSecondEpochWithoutPassthrough(t *testing.T) {
	c := harness.Start(t, nil)
	other := harness.Mount(t, c, "other")
	must(t, os.Mkdir(other.Point+"/set", 0o755))
	// The small files are of a size that the client prefetches in listing order.
	files, total := map[string][]byte{"large": posixcheck.Content(99, 5<<20+5)}, 5<<20+5
	for i := range 12 {
		files[fmt.Sprint("sample", i)] = posixcheck.Content(uint64(i), 110_000)
		total += 110_000
	}
	for name, data := range files {
		must(t, posixcheck.WriteFile(other.Point+"/set/"+name, data))
	}
	must(t, other.Unmount(t.Context()))

	for name, args := range map[string][]string{"default": nil, "uring": {harness.OverURing}, "stream": {"-o", "stream"}} {
		t.Run(name, func(t *testing.T) {
			m := harness.Mount(t, c, name, append(args, "--cache-dir", cacheWithoutPassthrough(t))...)
			epoch := func() {
				t.Helper()
				dir := posixcheck.Open(t, m.Point+"/set", os.O_RDONLY, 0)
				names, err := dir.Readdirnames(0)
				must(t, errors.Join(err, dir.Close()))
				for _, name := range names {
					f := posixcheck.Open(t, m.Point+"/set/"+name, os.O_RDONLY, 0)
					if !bytes.Equal(readUncached(t, f), files[name]) {
						t.Errorf("%s has the wrong content", name)
					}
					must(t, f.Close())
				}
			}
			wantLocalEpoch := func(what string) {
				t.Helper()
				fetched, read := fetchedBytes(t, m), counter(t, m, "filecache_read_bytes_total", "")
				epoch()
				fetched, read = fetchedBytes(t, m)-fetched, counter(t, m, "filecache_read_bytes_total", "")-read
				if fetched != 0 || read < total {
					t.Errorf("%s fetched %d bytes, and read %d of %d from the cache", what, fetched, read, total)
				}
			}
			epoch()
			awaitCopies(t, m, len(files))
			wantLocalEpoch("the second epoch")
			harness.Remount(t, m)
			wantLocalEpoch("the first epoch of the next mount")
			must(t, m.Unmount(t.Context()))
		})
	}
}

func TestCacheWithoutPassthroughIsCoherent(t *testing.T) {
	c := harness.Start(t, nil)
	dir := cacheWithoutPassthrough(t)
	other, m := harness.Mount(t, c, "other"), harness.Mount(t, c, "caching", "--cache-dir", dir)
	const size = 1<<20 + 5
	overwrite := func(path string, want []byte) ([]byte, error) {
		copy(want[size/2:], "changed")
		return want, harness.WithFile(path, os.O_WRONLY, func(f *os.File) error {
			_, err := f.WriteAt([]byte("changed"), size/2)
			return err
		})
	}
	for name, change := range map[string]func(t *testing.T, name string, want []byte) ([]byte, error){
		"overwritten here": func(_ *testing.T, name string, want []byte) ([]byte, error) { return overwrite(m.Point+name, want) },
		"overwritten elsewhere with the same mtime": func(t *testing.T, name string, want []byte) ([]byte, error) {
			st := posixcheck.Stat(t, other.Point+name)
			want, err := overwrite(other.Point+name, want)
			return want, errors.Join(err, unix.UtimesNano(other.Point+name, []unix.Timespec{st.Atim, st.Mtim}))
		},
		"written elsewhere and still open": func(t *testing.T, name string, want []byte) ([]byte, error) {
			_, err := posixcheck.Open(t, other.Point+name, os.O_WRONLY|os.O_APPEND, 0).WriteString("more")
			return append(want, "more"...), err
		},
		"truncated elsewhere": func(_ *testing.T, name string, want []byte) ([]byte, error) {
			return want[:size/2], os.Truncate(other.Point+name, size/2)
		},
		"damaged on the local disk": func(t *testing.T, name string, want []byte) ([]byte, error) {
			copies, err := filepath.Glob(fmt.Sprintf("%s/files/%x-*", dir, posixcheck.Stat(t, m.Point+name).Ino))
			if err != nil || len(copies) != 1 {
				t.Fatalf("copies: %v, %v", copies, err)
			}
			_, err = overwrite(copies[0], bytes.Clone(want))
			return want, err
		},
	} {
		t.Run(name, func(t *testing.T) {
			name, want := "/"+strings.ReplaceAll(name, " ", "-"), posixcheck.Content(1, size)
			must(t, posixcheck.WriteFile(other.Point+name, want))
			f := posixcheck.Open(t, m.Point+name, os.O_RDONLY, 0)
			testkit.Eventually(t, "a read comes from the cache", func() bool {
				// The other mount's RELEASE may come late, and a handle fills the cache only once.
				g := posixcheck.Open(t, m.Point+name, os.O_RDONLY, 0)
				readUncached(t, g)
				must(t, g.Close())
				before := counter(t, m, "filecache_read_bytes_total", "")
				return bytes.Equal(readUncached(t, f), want) && counter(t, m, "filecache_read_bytes_total", "")-before >= size
			})
			want, err := change(t, name, want)
			must(t, err)
			if got := readUncached(t, f); !bytes.Equal(got, want) {
				t.Errorf("the open descriptor reads %d bytes of %d, which differ at %d", len(got), len(want), posixcheck.FirstDifference(got, want))
			}
		})
	}
	if got := counter(t, m, "filecache_damaged_total", ""); got != 1 {
		t.Errorf("%d copies were damaged, want 1", got)
	}
	must(t, m.Unmount(t.Context()))
}
