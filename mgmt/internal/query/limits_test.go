package query

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

const endless = "SELECT count(*) FROM range(1000000000000000) WHERE hash(range) = 1"

func TestSQLCannotReachFilesOrNetwork(t *testing.T) {
	e, snap, dir := newEngine(t, Config{}), sampleIndex(t), t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "in.csv"), []byte("a\n1\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	url := "http://" + listener.Addr().String()
	const notSelect, disabled = "exactly one SELECT", "disabled by configuration"
	for _, tc := range [][2]string{
		{"FROM read_csv('" + dir + "/in.csv')", disabled},
		{"FROM glob('" + dir + "/*')", disabled},
		{"FROM read_text('/proc/self/fd/3/../../environ')", disabled},
		{"FROM read_text('" + url + "/x')", disabled},
		{"COPY files TO '" + dir + "/out.csv'", ""},
		{"COPY files TO '/proc/self/fd/3' (USE_TMP_FILE false)", notSelect},
		{"ATTACH '" + dir + "/out.db'", notSelect},
		{"INSTALL httpfs FROM '" + url + "'", notSelect},
		{"LOAD '" + dir + "/in.csv'", notSelect},
		{"SET enable_external_access = true", notSelect},
		{"SELECT 1; SELECT 2", notSelect},
		{"DROP VIEW files", notSelect},
		{"-- nothing", notSelect},
		{"SELECT nope FROM files", `"nope" not found`},
		{"SELEC 1", "syntax error"},
		{"SELECT '\xff'", "UTF-8"},
		{"SELECT 1" + strings.Repeat(" ", MaxSQLBytes), "the limit is"},
	} {
		_, err := e.SQL(t.Context(), snap, root, tc[0], 0)
		wantError(t, err, cfs.Invalid, tc[1])
	}
	_, err = e.SQL(t.Context(), snap, alice, "FROM read_parquet('/proc/self/fd/5')", 0)
	wantError(t, err, cfs.Invalid, disabled)

	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
		t.Errorf("the directory holds %v (%v), want only in.csv", entries, err)
	}
	// Connections are accepted in order, so the first one must be the test's own.
	own, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer own.Close()
	first, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	if first.RemoteAddr().String() != own.LocalAddr().String() {
		t.Error("a query connected to the listener")
	}
}

func TestTimeLimit(t *testing.T) {
	_, err := newEngine(t, Config{Timeout: 200 * time.Millisecond}).SQL(t.Context(), sampleIndex(t), root, endless, 0)
	wantError(t, err, cfs.Timeout, "time limit of 200ms")
}

func TestMemoryLimit(t *testing.T) {
	e, snap := newEngine(t, Config{MemoryBytes: 64 << 20}), sampleIndex(t)
	for _, sql := range []string{
		"SELECT len(list(range)) FROM range(100000000)", // DuckDB's limit
		"SELECT length(repeat('x', 4000000000))",        // the kernel's limit
	} {
		_, err := e.SQL(t.Context(), snap, root, sql, 0)
		wantError(t, err, cfs.TooLarge, "memory limit of 64")
	}
}

func TestResultLimits(t *testing.T) {
	e, snap := newEngine(t, Config{}), sampleIndex(t)
	for n, truncated := range map[int]bool{3: false, 4: true, 1 << 50: true} {
		r, err := e.SQL(t.Context(), snap, root, fmt.Sprintf("FROM range(%d)", n), 3)
		if err != nil || strings.Join(lines(r), " ") != "0 1 2" || r.Truncated != truncated {
			t.Errorf("%d rows: got %v, %v; want 3 rows, truncated %v", n, r, err, truncated)
		}
	}
	_, err := e.SQL(t.Context(), snap, root, "SELECT repeat('x', 5000000)", 0)
	wantError(t, err, cfs.TooLarge, "a row of the result exceeds")
}

func TestMissingProgram(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	e := New(Config{})
	_, err := e.Report(t.Context(), sampleIndex(t), root, Report{Name: "largest"})
	wantError(t, err, cfs.Unsupported, "install the package claudefs-query")
	if !errors.Is(err, ErrNotInstalled) || !errors.Is(e.Available(), ErrNotInstalled) {
		t.Errorf("got %v and %v, want ErrNotInstalled", err, e.Available())
	}
}

func TestInternalErrorsAreHiddenFromUsers(t *testing.T) {
	e, snap := newEngine(t, Config{}), sampleIndex(t)
	if err := os.WriteFile(snap.Base, []byte("this is not a Parquet file"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := e.SQL(t.Context(), snap, root, "FROM files", 0)
	wantError(t, err, cfs.IO, "magic bytes")
	_, err = e.SQL(t.Context(), snap, alice, "FROM files", 0)
	wantError(t, err, cfs.IO, "the query failed: the log of cfs mgmt has the cause")
}

func TestSlots(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		s := newSlots(2)
		ctx, cancel := context.WithCancel(t.Context())
		running, failed := make(chan func(), maxQueries), make(chan error, maxQueries)
		start := func(uid uint32, wantRunning int) {
			t.Helper()
			go func() {
				if release, err := s.acquire(ctx, uid); err != nil {
					failed <- err
				} else {
					running <- release
				}
			}()
			if synctest.Wait(); len(running) != wantRunning {
				t.Fatalf("%d queries run, want %d", len(running), wantRunning)
			}
		}
		for range maxUserQueries + 1 {
			start(alice.UID, 1)
		}
		wantError(t, <-failed, cfs.Overloaded, "too many queries")
		start(bob.UID, 2)
		start(0, 2)
		(<-running)()
		if synctest.Wait(); len(running) != 2 {
			t.Fatalf("%d queries run after a release, want 2", len(running))
		}
		cancel()
		synctest.Wait()
		wantError(t, <-failed, cfs.Canceled, "canceled")
		(<-running)()
		(<-running)()
		if s.queries != 0 || len(s.users) != 0 || len(s.running) != 0 {
			t.Errorf("left over: %d queries, %d users, %d slots", s.queries, len(s.users), len(s.running))
		}
	})
}
