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

// What README says is an excerpt of docs/performance.md.
func TestReadmeSaysTheSame(t *testing.T) {
	titles := []string{"what", "target", "measured"}
	all, some := figures(t, "../docs/performance.md", titles...), figures(t, "../README.md", titles...)
	if len(some) < 5 || len(all) <= len(some) {
		t.Fatalf("%d figures in README.md, %d in docs/performance.md", len(some), len(all))
	}
	for _, row := range some {
		if !slices.Contains(all, row) {
			t.Errorf("docs/performance.md does not say: %s", row)
		}
	}
}
