package sites

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/nemesis"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/clusterfault"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const (
	// tokenBytes is the length of the line that identifies an append. It divides the page size, so
	// that a write that the kernel splits leaves whole lines.
	tokenBytes = 32
	// siteFaultLength is how long a partition or a pause lasts. It exceeds the election timeout.
	siteFaultLength = 1200 * time.Millisecond
)

// siteWorker changes a tree at random, while workers on both sites do the same.
//
// Files named "log*" are only appended to, so every synced token must survive in some file unless
// a worker removed a file that held it. Files named "tmp*" take any change.
type siteWorker struct {
	name, root string
	rng        *rand.Rand
	ops        atomic.Int64
	serial     int
	synced     []string // tokens
	removed    map[string]bool
}

// dir returns a directory up to two levels below the root. It may not exist.
func (w *siteWorker) dir() string {
	return w.root + harness.OneOf(w.rng, "", "/d0", "/d1", "/d2") + harness.OneOf(w.rng, "", "", "/d0", "/d1")
}

func (w *siteWorker) subdir() string { return w.dir() + harness.OneOf(w.rng, "/d0", "/d1", "/d2") }

func (w *siteWorker) file(kind string) string { return fmt.Sprint(w.dir(), "/", kind, w.rng.IntN(2)) }

func (w *siteWorker) anyFile() string { return w.file(harness.OneOf(w.rng, "log", "tmp")) }

func (w *siteWorker) unique() string {
	w.serial++
	return fmt.Sprintf("token-%s-%d", w.name, w.serial)
}

func renameWith(from, to string, flags uint) error {
	return unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, flags)
}

// operations returns the worker's operations by name.
func (w *siteWorker) operations() map[string]func() error {
	return map[string]func() error{
		"append":     w.appendToken,
		"append too": w.appendToken,
		"remove log": w.removeLog,
		"move log":   func() error { return renameWith(w.file("log"), w.file("log"), unix.RENAME_NOREPLACE) },
		"link log":   func() error { return os.Link(w.file("log"), w.file("log")) },
		"swap logs":  func() error { return renameWith(w.file("log"), w.file("log"), unix.RENAME_EXCHANGE) },
		"overwrite":  w.overwrite,
		"truncate":   func() error { return os.Truncate(w.file("tmp"), w.rng.Int64N(200<<10)) },
		"replace":    func() error { return unix.Rename(w.file("tmp"), w.file("tmp")) },
		"unlink":     func() error { return unix.Unlink(w.file(harness.OneOf(w.rng, "tmp", "sym"))) },
		"symlink":    func() error { return os.Symlink(w.unique(), w.file("sym")) },
		"mkdir":      func() error { return os.MkdirAll(w.subdir(), 0o755) },
		"rmdir":      func() error { return unix.Rmdir(w.subdir()) },
		"move dir":   func() error { return unix.Rename(w.subdir(), w.subdir()) },
		"chmod":      func() error { return unix.Chmod(w.anyFile(), 0o600|w.rng.Uint32N(0o100)) },
		"chown":      func() error { return os.Chown(w.anyFile(), w.rng.IntN(3), w.rng.IntN(3)) },
		"touch":      func() error { return os.Chtimes(w.anyFile(), time.Time{}, time.Unix(w.rng.Int64N(2e9), 0)) },
		"set ACL": func() error {
			return unix.Setxattr(w.anyFile(), "system.posix_acl_access", harness.ACLFor(w.rng.Uint32N(3)), 0)
		},
		"set xattr": func() error {
			return unix.Setxattr(harness.OneOf(w.rng, w.anyFile(), w.dir()), harness.OneOf(w.rng, "user.a", "user.b"), []byte(w.unique()), 0)
		},
	}
}

func (w *siteWorker) appendToken() error {
	f, err := os.OpenFile(w.file("log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	token := w.unique()
	line := fmt.Appendf(nil, "%-*s\n", tokenBytes-1, token)
	_, err = f.Write(bytes.Repeat(line, harness.OneOf(w.rng, 1, 1, 100, 1000, 3000)))
	var written unix.Stat_t
	err = errors.Join(err, unix.Fstat(int(f.Fd()), &written))
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return unexpected(err)
	}
	// If the log was removed between the open and the write, its remover has not seen the token.
	if written.Nlink > 0 {
		w.synced = append(w.synced, token)
	}
	return nil
}

// removeLog moves a log to a private name first, so that it knows which file it removes.
func (w *siteWorker) removeLog() error {
	private := filepath.Join(w.root, w.unique())
	if err := unix.Rename(w.file("log"), private); err != nil {
		return err
	}
	f, err := os.Open(private)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := os.Remove(private); err != nil {
		return err
	}
	data, err := io.ReadAll(f)
	if err != nil {
		return unexpected(err)
	}
	addTokens(w.removed, data)
	return nil
}

func (w *siteWorker) overwrite() error {
	f, err := os.OpenFile(w.file("tmp"), os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(posixcheck.Content(w.rng.Uint64(), harness.OneOf(w.rng, 100, 5000, 40<<10, 300<<10)), w.rng.Int64N(100<<10))
	return unexpected(errors.Join(err, f.Close()))
}

// unexpected hides the errno of a call on an open file, which must not fail at all.
func unexpected(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("on an open file: %v", err)
}

// run works until ctx ends. Operations may fail only because of the names that they chose.
func (w *siteWorker) run(ctx context.Context, t *testing.T) {
	operations := w.operations()
	names := slices.Sorted(maps.Keys(operations))
	// The kernel returns ESTALE for a directory that has moved: see docs/reference/posix.md.
	expected := []error{unix.ENOENT, unix.EEXIST, unix.ENOTEMPTY, unix.EINVAL, unix.ESTALE}
	for ; ctx.Err() == nil; time.Sleep(3 * time.Millisecond) {
		name := harness.OneOf(w.rng, names...)
		if err := operations[name](); err == nil {
			w.ops.Add(1)
		} else if !slices.ContainsFunc(expected, func(e error) bool { return errors.Is(err, e) }) {
			t.Errorf("worker %s: %s: %v", w.name, name, err)
		}
	}
}

func addTokens(set map[string]bool, data []byte) {
	for line := range slices.Chunk(data, tokenBytes) {
		if bytes.HasPrefix(line, []byte("token-")) {
			set[string(bytes.TrimSpace(line))] = true
		}
	}
}

// awaitExchange waits until every worker has progressed and each site has seen a new file of the
// other.
func awaitExchange(s *harness.TwoSites, workers []*siteWorker) {
	s.T.Helper()
	name := fmt.Sprint("/probe-", time.Now().UnixNano())
	must(s.T, errors.Join(posixcheck.WriteFile(s.DirA+name+"a", nil), posixcheck.WriteFile(s.DirB+name+"b", nil)))
	goals := make([]int64, len(workers))
	for i, w := range workers {
		goals[i] = w.ops.Load() + 10
	}
	for i, w := range workers {
		testkit.Eventually(s.T, "worker "+w.name+" progresses", func() bool { return w.ops.Load() >= goals[i] })
	}
	for _, path := range []string{s.DirB + name + "a", s.DirA + name + "b"} {
		pollFile(s.T, path, func(_ []byte, err error) bool { return err == nil })
	}
}

// TestChaosSites has both sites work in the same directories while every part fails in turn.
func TestChaosSites(t *testing.T) {
	testkit.Long(t)
	if harness.InChild(t) {
		return
	}
	seed, s := harness.NewSeed(t), startPairedSites(t)
	s.OnBoth("set", "--conflict-copies", "10000")
	s.Conduit.SetDelay(5 * time.Millisecond)
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	var workers []*siteWorker
	for i, root := range []string{s.DirA, s.DirB, s.DirA, s.DirB} {
		w := &siteWorker{name: fmt.Sprintf("%c%d", 'a'+i%2, i/2), root: root, rng: harness.NewRand(seed, uint64(i)), removed: map[string]bool{}}
		workers = append(workers, w)
		running.Go(func() { w.run(ctx, t) })
	}

	faults := clusterfault.Sites(s.Sites)
	_, err := nemesis.Schedule{
		Seed: seed, Faults: faults, Length: nemesis.Range{Min: siteFaultLength}, Logf: t.Logf,
		Duration: harness.ChaosTime(0),
		Until:    func(events []nemesis.Event) bool { return len(events) >= len(faults) },
		Before:   func(context.Context) error { awaitExchange(s, workers); return nil },
	}.Run(ctx)
	must(t, err)
	awaitExchange(s, workers)
	stop()
	running.Wait()

	s.Converge()
	wantTokensKept(s, workers)
	// New mounts show the stored state, not cached state.
	harness.Remount(t, s.A.MountOf("mnt"))
	harness.Remount(t, s.B.MountOf("mnt"))
	s.Converge()
	harness.Fsck(t, s.A)
	harness.Fsck(t, s.B)
}

// wantTokensKept checks that no synced append was lost.
func wantTokensKept(s *harness.TwoSites, workers []*siteWorker) {
	t, found, conflicts := s.T, map[string]bool{}, 0
	must(t, filepath.WalkDir(s.DirA, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		if strings.Contains(d.Name(), harness.ConflictMark) {
			conflicts++
		}
		data, err := os.ReadFile(path)
		addTokens(found, data)
		return err
	}))
	var lost []string
	synced := 0
	for _, w := range workers {
		synced += len(w.synced)
		for _, token := range w.synced {
			if !found[token] && !slices.ContainsFunc(workers, func(w *siteWorker) bool { return w.removed[token] }) {
				lost = append(lost, token)
			}
		}
	}
	t.Logf("%d synced appends, of which %d remain; %d conflict copies", synced, len(found), conflicts)
	if len(found) == 0 || conflicts == 0 {
		t.Error("the workload left no tokens or caused no conflicts")
	}
	if dropped := s.Status(s.A).Conflicts["dropped"]; len(lost) > 0 || dropped > 0 {
		t.Errorf("%d conflict copies were dropped, and %d synced appends were lost: %v", dropped, len(lost), lost)
	}
}
