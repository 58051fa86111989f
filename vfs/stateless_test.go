package vfs

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func (fc *fileCache) len() int {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	return len(fc.files)
}

func TestIOPermissions(t *testing.T) { inBubble(t, testIOPermissions) }

func testIOPermissions(t *testing.T) {
	ctx, fs := t.Context(), newFS(t)
	ino, p := mkfile(t, fs, alice, "f", 0), make([]byte, 1)
	writeAt(t, fs, alice, ino, "owner", 0)
	must(t, fs.Truncate(ctx, alice, ino, 3))
	wantContent(t, fs, ino, "own")
	value(fs.ReadAt(ctx, alice, ino, p, 0))
	wantKind(t, fs.Truncate(ctx, bob, ino, 0), cfs.Access)
	wantKind(t, errOf(fs.ReadAt(ctx, bob, ino, p, 0)), cfs.Access) // although the file is cached open

	value(fs.SetAttr(ctx, alice, ino, cfs.SetMode, cfs.Attr{Mode: 0o4711}))
	value(fs.ReadAt(ctx, bob, ino, p, 0))
	_, _, err := fs.WriteAt(ctx, bob, ino, p, 0)
	wantKind(t, err, cfs.Access)
	if writeAt(t, fs, root, ino, "root!", 0); value(fs.GetAttr(ctx, ino)).Mode&cfs.ModePerm != 0o4711 {
		t.Error("a write by user 0 cleared set-user-ID")
	}
	if writeAt(t, fs, alice, ino, "alice", 0); value(fs.GetAttr(ctx, ino)).Mode&cfs.ModePerm != 0o711 {
		t.Error("a write kept set-user-ID")
	}
	must(t, fs.SetXattr(ctx, root, ino, perm.CapabilityXattr, []byte("caps"), 0))
	writeAt(t, fs, alice, ino, "again", 0)
	wantKind(t, errOf(fs.GetXattr(ctx, root, ino, perm.CapabilityXattr)), cfs.NoAttr)

	wantKind(t, errOf(fs.ReadAt(ctx, root, fs.Root(), p, 0)), cfs.IsDir)
	value(fs.Unlink(ctx, alice, fs.Root(), "f"))
	wantKind(t, errOf(fs.ReadAt(ctx, alice, ino, p, 0)), cfs.Stale)
	wantKind(t, errOf(fs.Commit(ctx, ino)), cfs.Stale)
}

func TestOpenFileCacheIsBounded(t *testing.T) { inBubble(t, testOpenFileCacheIsBounded) }

func testOpenFileCacheIsBounded(t *testing.T) {
	const limit, files = 3, 24
	ctx, c := t.Context(), connect(t, client.Config{})
	fs := export(t, c, Export{Path: newDir(t, c), Squash: SquashNone, MaxOpenFiles: limit})
	verifier := fs.Verifier()
	inodes := make([]cfs.Ino, files)
	var wg sync.WaitGroup
	for i := range inodes {
		inodes[i] = mkfile(t, fs, alice, fmt.Sprint(i), 0o644)
		wg.Go(func() {
			for off := range uint64(3) {
				if _, v, err := fs.WriteAt(ctx, alice, inodes[i], []byte{'a' + byte(i)}, off); err != nil || v != verifier {
					t.Errorf("WriteAt = verifier %x, %v", v, err)
				}
				if n := fs.files.len(); n > limit {
					t.Errorf("%d files are open", n)
				}
			}
		})
	}
	wg.Wait()
	for i, ino := range inodes {
		if v, err := fs.Commit(ctx, ino); v != verifier || err != nil {
			t.Errorf("Commit = verifier %x, %v", v, err)
		}
		wantContent(t, fs, ino, strings.Repeat(string('a'+rune(i)), 3))
	}
	testkit.Eventually(t, "idle files are closed", func() bool { return fs.files.len() == 0 })
}

func TestFullCacheWaitsWithContext(t *testing.T) { inBubble(t, testFullCacheWaitsWithContext) }

func testFullCacheWaitsWithContext(t *testing.T) {
	c := connect(t, client.Config{})
	fs := export(t, c, Export{Path: newDir(t, c), Squash: SquashNone, MaxOpenFiles: 1})
	a, b := mkfile(t, fs, root, "a", 0o644), mkfile(t, fs, root, "b", 0o644)
	inUse := value(fs.files.acquire(t.Context(), fileKey{ino: a}, true))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	wantKind(t, errOf(fs.files.acquire(ctx, fileKey{ino: b}, true)), cfs.Timeout)
	fs.files.release(inUse)
	wantContent(t, fs, b, "")
}

// startExpiry ends the session of the named client, as a long network partition does. The channel
// delivers the result.
func startExpiry(t *testing.T, name string) <-chan error {
	t.Helper()
	a := cluster.Admin
	sessions := value(a.Sessions(t.Context()))
	id := sessions[slices.IndexFunc(sessions, func(s admin.Session) bool { return s.Name == name })].ID
	done := make(chan error, 1)
	go func() { done <- errOf(a.ExpireSession(t.Context(), id)) }()
	return done
}

// A writer appends while the gateway's session expires. Afterwards Commit must not confirm the
// verifier of any write that is lost, although another handle has consumed the error.
func TestVerifierChangesWhenWritesAreLost(t *testing.T) {
	inBubble(t, testVerifierChangesWhenWritesAreLost)
}

func testVerifierChangesWhenWritesAreLost(t *testing.T) {
	ctx, c := t.Context(), connect(t, client.Config{Name: t.Name(), Logger: slog.New(slog.DiscardHandler)})
	fs := export(t, c, Export{Path: newDir(t, c), Squash: SquashNone})
	if export(t, c, fs.export).Verifier() == fs.Verifier() {
		t.Error("two instances have the same verifier")
	}
	for round, lost := 0, 0; lost == 0; round++ { // An expiry loses nothing if it follows a commit.
		if round == 10 {
			t.Fatal("no write was lost")
		}
		ino := mkfile(t, fs, root, fmt.Sprint(round), 0o644)
		must(t, c.SyncAll(ctx))
		other := value(fs.Open(ctx, root, ino, os.O_WRONLY))
		// Without this reference the entry would be evicted, which also changes the verifier.
		pinned := value(fs.files.acquire(ctx, fileKey{ino: ino, write: true}, true))
		accepted := map[uint64]Verifier{}
		expired := startExpiry(t, t.Name())
		for off := uint64(0); len(expired) == 0; off++ {
			if _, v, err := fs.WriteAt(ctx, root, ino, []byte{1}, off); err == nil {
				accepted[off] = v
			}
			time.Sleep(time.Millisecond)
		}
		must(t, <-expired)
		t.Log("other handle:", other.Sync(ctx), other.Close(ctx))
		v, err := fs.Commit(ctx, ino)
		if err != nil {
			v = value(fs.Commit(ctx, ino))
		}
		fs.files.release(pinned)
		data := make([]byte, 1<<20)
		value(fs.ReadAt(ctx, root, ino, data, 0))
		for off, written := range accepted {
			if data[off] == 0 {
				if lost++; written == v {
					t.Fatalf("byte %d is lost, but its verifier was confirmed", off)
				}
			}
		}
	}
}

func TestChangeAttr(t *testing.T) { inBubble(t, testChangeAttr) }

func testChangeAttr(t *testing.T) {
	ctx, fs := t.Context(), newFS(t)
	other := export(t, connect(t, client.Config{}), fs.export)
	ino := mkfile(t, fs, root, "f", 0o644)
	change := func(at *FS) uint64 { return ChangeAttr(new(value(at.GetAttr(ctx, ino)))) }
	seen := map[uint64]bool{change(fs): true}
	step := func(what string, do func()) {
		t.Helper()
		do()
		now := change(fs)
		if seen[now] {
			t.Errorf("%s did not change it", what)
		}
		seen[now] = true
		if must(t, fs.c.SyncAll(ctx)); change(fs) != now {
			t.Errorf("the commit after %s changed it", what)
		}
	}
	step("a write", func() { writeAt(t, fs, root, ino, "a", 0) })
	step("an overwrite", func() { writeAt(t, fs, root, ino, "b", 0) })
	step("a chmod to the same mode", func() { value(fs.SetAttr(ctx, root, ino, cfs.SetMode, cfs.Attr{Mode: 0o644})) })
	step("an xattr", func() { must(t, fs.SetXattr(ctx, root, ino, "user.a", nil, 0)) })
	block := strings.Repeat("x", 20<<10)
	for i := range 2 * cfs.ManyExtents { // Fragment the file, so that it is worth restriping.
		step("an append", func() { writeAt(t, fs, root, ino, block, uint64(i*len(block))) })
	}
	before := value(fs.GetAttr(ctx, ino))
	if change(other) != ChangeAttr(&before) {
		t.Error("another gateway computes a different value")
	}

	restriping, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() { other.c.Restripe(restriping, client.RestripeConfig{MinAge: 1, Idle: time.Millisecond}) })
	testkit.Eventually(t, "the file is restriped", func() bool { return len(storedExtents(t, ino)) < cfs.ManyExtents })
	if change(fs) != ChangeAttr(&before) || change(other) != ChangeAttr(&before) {
		t.Error("restriping changed it")
	}
}

func storedExtents(t *testing.T, ino cfs.Ino) []cfs.Extent {
	t.Helper()
	conn := value(wire.Dial(t.Context(), cluster.Addrs[0], wire.DialConfig{Network: cluster.AdminHost.Network()}))
	defer conn.Close()
	var answer wirepb.Answer
	q := wire.QueryToPB(&cfs.Query{Kind: cfs.QueryExtents, Ino: ino, End: cfs.MaxFileSize})
	value(conn.Call(t.Context(), wire.OpQuery, q, nil, &answer, nil))
	return value(wire.AnswerFromPB(&answer)).Extents
}

// SyncAll fails with a canceled context if it would have to wait for a commit.
func TestSyncExportLeavesNothingPending(t *testing.T) {
	inBubble(t, testSyncExportLeavesNothingPending)
}

func testSyncExportLeavesNothingPending(t *testing.T) {
	ctx, async := t.Context(), newFS(t)
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	n := 0
	testkit.Eventually(t, "an export without Sync defers a change", func() bool {
		n++
		mkfile(t, async, alice, fmt.Sprint(n), 0o644)
		return async.c.SyncAll(canceled) != nil
	})
	must(t, async.c.SyncAll(ctx))

	fs := export(t, async.c, Export{Path: async.export.Path, Sync: true})
	committed := func(what string, err error) {
		t.Helper()
		if must(t, err); fs.c.SyncAll(canceled) != nil {
			t.Errorf("%s returned before it was committed", what)
		}
	}
	r, err := fs.Mkdir(ctx, alice, fs.Root(), "d", 0o755)
	committed("Mkdir", err)
	d := r.Attr.Ino
	f, r, err := fs.Create(ctx, alice, d, "f", 0o644, os.O_RDWR)
	committed("Create", err)
	committed("Truncate", f.Truncate(ctx, 100))
	committed("SetAttr of a file", errOf(fs.SetAttr(ctx, alice, r.Attr.Ino, cfs.SetMode|cfs.SetMtimeNow, cfs.Attr{Mode: 0o600})))
	committed("Close", f.Close(ctx))
	committed("Truncate by number", fs.Truncate(ctx, alice, r.Attr.Ino, 200))
	committed("SetAttr of a directory", errOf(fs.SetAttr(ctx, alice, d, cfs.SetMode, cfs.Attr{Mode: 0o700})))
	committed("Symlink", errOf(fs.Symlink(ctx, alice, d, "s", "f")))
	committed("Rename", errOf(fs.Rename(ctx, alice, d, "f", d, "s", RenameOptions{})))
	committed("Unlink", errOf(fs.Unlink(ctx, alice, d, "s")))
	committed("Rmdir", errOf(fs.Rmdir(ctx, alice, fs.Root(), "d")))
}

// The first rounds fill the cache, so one clean round suffices.
func TestChecksUseTheCache(t *testing.T) { inBubble(t, testChecksUseTheCache) }

func testChecksUseTheCache(t *testing.T) {
	reg := prometheus.NewRegistry()
	ctx, c := t.Context(), connect(t, client.Config{WireMetrics: wire.NewMetrics(reg)})
	fs := export(t, c, Export{Path: newDir(t, c), Squash: SquashNone})
	queries := func() (n uint64) {
		for _, family := range value(reg.Gather()) {
			for _, m := range family.Metric {
				isQuery := slices.ContainsFunc(m.Label, func(l *dto.LabelPair) bool { return l.GetValue() == wire.OpQuery.String() })
				if isQuery {
					n += m.GetHistogram().GetSampleCount()
				}
			}
		}
		return n
	}
	shared := mkfile(t, fs, alice, "shared", 0o666)
	p, files := make([]byte, 1), 0
	testkit.Eventually(t, "100 checked operations send no query", func() bool {
		files++
		dir := value(fs.Mkdir(ctx, bob, fs.Root(), fmt.Sprint(files), 0o755)).Attr.Ino
		before := queries()
		if before == 0 {
			t.Fatal("queries are not counted")
		}
		for i := range 20 {
			value(fs.Resolve(ctx, bob, "shared", 0))
			writeAt(t, fs, bob, shared, "x", 0)
			value(fs.ReadAt(ctx, bob, shared, p, 0))
			f, _, err := fs.Create(ctx, bob, dir, fmt.Sprint(i), 0o644, os.O_WRONLY)
			must(t, err)
			value(f.WriteAt(ctx, p, 0))
			must(t, f.Close(ctx))
		}
		return queries() == before
	})
}
