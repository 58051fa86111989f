package posix

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestStrict: with --coherence strict data is as on one machine: seen when write(2) has returned, whether the file is open elsewhere or not.
func TestStrict(t *testing.T) {
	c := harness.Start(t, func(s *cluster.Spec) { s.MountArgs = []string{"--coherence", "strict"} })
	a, b := harness.TwoMounts(t, c)
	for i, m := range [][2]*cluster.Mount{{a, b}, {b, a}} {
		follow(t, m[0], m[1], fmt.Sprint("open-", i), i == 0)
		unopened(t, m[0], m[1], fmt.Sprint("unopened-", i))
	}
	interleave(t, a, b)
	numbers(t, a, b)
}

// unopened has one mount change a file that it keeps open, and after each call the other one look at it by name.
func unopened(t *testing.T, writer, reader *cluster.Mount, name string) {
	t.Helper()
	at := func(m *cluster.Mount) string { return filepath.Join(m.Point, name) }
	must(t, os.WriteFile(at(writer), posixcheck.Content(1, 20_000), 0o644))
	for _, asked := range []bool{false, true} { // whether the writer owns the file still
		w := posixcheck.Open(t, at(writer), os.O_RDWR, 0)
		for n := range 4 {
			for _, c := range dataChanges {
				must(t, c.do(w, n))
				if got, want := harness.DescribePath(at(reader)), harness.DescribePath(at(writer)); got != want {
					t.Fatalf("owned %v: after %s %d the other mount sees %s and not %s", !asked, c.name, n, got, want)
				}
				if asked {
					if got, want := readText(at(reader)), readText(at(writer)); got != want {
						t.Fatalf("after %s %d the other mount reads\n%.200s\nand not\n%.200s", c.name, n, got, want)
					}
				}
			}
		}
		must(t, w.Close())
	}
}
