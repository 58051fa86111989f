package perf

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// figures are the rows of a page's tables that begin with these titles, cut to as many cells.
func figures(t *testing.T, path string, titles ...string) []string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var rows []string
	within := false
	for line := range strings.Lines(string(text)) {
		cells := strings.Split(strings.Trim(strings.TrimSpace(line), "|"), "|")
		if len(cells) < len(titles) || !strings.HasPrefix(line, "|") {
			within = false
			continue
		}
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		switch cells = cells[:len(titles)]; {
		case slices.Equal(cells, titles):
			within = true
		case within && cells[0] != "---":
			rows = append(rows, strings.Join(cells, " | "))
		}
	}
	return rows
}

// The README's tables are excerpts of those in docs/performance.md.
func TestReadmeSaysTheSame(t *testing.T) {
	for _, titles := range [][]string{
		{"workload", "target ratio", "ratio: TLS off; on", "rate; ceiling, TLS off"},
		{"what", "target", "measured"},
	} {
		all := figures(t, "../docs/performance.md", titles...)
		some := figures(t, "../README.md", titles...)
		if len(some) < 3 || len(all) <= len(some) {
			t.Fatalf("table %q: %d rows in README.md, %d in docs/performance.md", titles, len(some), len(all))
		}
		for _, row := range some {
			if !slices.Contains(all, row) {
				t.Errorf("docs/performance.md lacks the row %s", row)
			}
		}
	}
}
