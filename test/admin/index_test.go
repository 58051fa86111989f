package admin

import (
	"encoding/csv"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/querytest"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// changeTree applies a random operation to a small tree. Many of them are refused.
func changeTree(root string, rng *rand.Rand) error {
	name := func() string {
		name := root
		for range 1 + rng.IntN(3) {
			name += "/" + []string{"a", "b", "c", "=1+1", "<b>\"\n", "\xff\xfe"}[rng.IntN(6)]
		}
		return name
	}
	switch rng.IntN(11) {
	case 0, 1:
		return os.MkdirAll(name(), 0o755)
	case 2:
		return os.WriteFile(name(), make([]byte, rng.IntN(40000)), 0o644)
	case 3:
		return os.Symlink("missing/target", name())
	case 4:
		return unix.Mkfifo(name()+".fifo", 0o600)
	case 5:
		return os.Link(name(), name())
	case 6:
		return unix.Renameat2(unix.AT_FDCWD, name(), unix.AT_FDCWD, name(), uint(rng.IntN(2))*unix.RENAME_EXCHANGE)
	case 7:
		return os.Remove(name())
	case 8:
		return os.Truncate(name(), rng.Int64N(1<<30))
	case 9:
		return os.Lchown(name(), rng.IntN(4), rng.IntN(4))
	}
	return os.Chmod(name(), os.FileMode(rng.IntN(0o1000)))
}

// findEntries lists a mount with find(1), in the form of indexEntries.
func findEntries(t *testing.T, point string) []string {
	out, err := exec.Command("find", point, "-mindepth", "1", "-printf", `%i %y %s %n %U %G %m %T@ %C@ /%P\0`).Output()
	if err != nil {
		t.Fatalf("find: %v", err)
	}
	text := strings.NewReplacer("\xff", `\xff`, "\xfe", `\xfe`).Replace(string(out))
	return slices.Sorted(slices.Values(strings.Split(strings.TrimSuffix(text, "\x00"), "\x00")))
}

func indexEntries(t *testing.T, g *cluster.Gateway) ([]string, error) {
	const sql = `SELECT printf('%d %s %d %d %d %d %o %d.%09d0 %d.%09d0 %s', ino,
		CASE type WHEN 'symlink' THEN 'l' WHEN 'fifo' THEN 'p' ELSE type[1] END, size, nlink, uid, gid, mode,
		mtime_ns // 1000000000, mtime_ns % 1000000000, ctime_ns // 1000000000, ctime_ns % 1000000000, path)
		FROM files WHERE path != '/'`
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), harness.Binary(t), "query", sql, "--format", "csv", "--api", g.APISocket())
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, &stderr)
	}
	records, err := csv.NewReader(strings.NewReader(string(out))).ReadAll()
	if err != nil {
		return nil, err
	}
	return slices.Sorted(slices.Values(slices.Concat(records[1:]...))), nil
}

func TestIndexEqualsFind(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, nil)
	m, other := harness.Mount(t, c, "a"), harness.Mount(t, c, "b")
	g, err := c.StartMgmt(t.Context(), "mgmt", "", "--query-program", querytest.Program(t))
	if err != nil {
		t.Fatal(err)
	}
	rng, applied := rand.New(rand.NewPCG(1, 2)), 0
	work := func() {
		for end := applied + 40; applied < end; {
			if changeTree([]string{m.Point, other.Point}[rng.IntN(2)], rng) == nil {
				applied++
			}
		}
	}
	for _, disturb := range []func() error{
		func() error { return nil },
		func() error { return os.RemoveAll(filepath.Join(g.StateDir(), "index")) },
		func() error { return nil },
		func() error {
			leader, err := c.WaitLeader(t.Context())
			if err != nil {
				return err
			}
			return c.Kill(leader)
		},
	} {
		work()
		g.Kill()
		work()
		if err := disturb(); err != nil {
			t.Fatal(err)
		}
		if err := g.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	work()
	for deadline := time.Now().Add(testkit.Timeout); ; time.Sleep(500 * time.Millisecond) {
		want := findEntries(t, m.Point)
		got, err := indexEntries(t, g)
		if err == nil && slices.Equal(got, want) && len(want) > 20 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the index has %q, %v\nfind lists %q\n%s", got, err, want, cluster.Tail(g.LogPath(), 20))
		}
	}
}
