package deploy

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/reconcile"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/testkit"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// withReports returns a cluster without a provider, and the path of its fsx suite's log.
func withReports(t *testing.T) (*Cluster, string) {
	top, err := topology.Phase(DefaultPhase)
	must(t, err)
	c := &Cluster{cfg: Config{Dir: t.TempDir()}, op: reconcile.Operator{Topology: top}}
	must(t, os.Mkdir(c.ReportDir(), 0o755))
	return c, filepath.Join(c.ReportDir(), "fsx.log")
}

func TestSuiteLog(t *testing.T) {
	c, path := withReports(t)
	var out bytes.Buffer
	if err := c.Logs(t.Context(), "fsx", LogOptions{}, &out); err == nil || !strings.Contains(err.Error(), "has not run") {
		t.Fatalf("got %v for a missing log", err)
	}
	must(t, os.WriteFile(path, []byte("a\n\n\x1b[2Jb\nc"), 0o644))
	for lines, want := range map[int]string{0: "", 1: "c\n", 3: "\n\\x1b[2Jb\nc\n", 9: "a\n\n\\x1b[2Jb\nc\n"} {
		out.Reset()
		must(t, c.Logs(t.Context(), "fsx", LogOptions{Lines: lines}, &out))
		if out.String() != want {
			t.Errorf("%d lines: got %q, want %q", lines, &out, want)
		}
	}
}

func TestFollowSuiteLogAcrossRuns(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		c, path := withReports(t)
		ctx, cancel := context.WithCancel(t.Context())
		var out bytes.Buffer
		done := make(chan error)
		go func() { done <- c.Logs(ctx, "fsx", LogOptions{Follow: true}, &out) }()
		for _, text := range []string{"first\n", "the second run is longer\n"} {
			synctest.Sleep(time.Second + followInterval/2)
			// A file system may give the new file the old one's inode number.
			must(t, os.RemoveAll(path))
			must(t, os.WriteFile(path, []byte(text), 0o644))
		}
		time.Sleep(time.Second)
		cancel()
		must(t, <-done)
		if want := "first\nthe second run is longer\n"; out.String() != want {
			t.Fatalf("got %q, want %q", &out, want)
		}
	})
}

func TestLogFileRotates(t *testing.T) {
	path := filepath.Join(t.TempDir(), "agents", "log")
	for _, size := range []int{maxLogBytes - 1, 1, 5} {
		_, err := logFile(path).Write(make([]byte, size))
		must(t, err)
	}
	for name, want := range map[string]int64{path: 5, path + ".1": maxLogBytes} {
		if info, err := os.Stat(name); err != nil || info.Size() != want {
			t.Errorf("%s: got %v, %v; want %d bytes", name, info, err, want)
		}
	}
}
