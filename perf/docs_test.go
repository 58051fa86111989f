package perf

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// figures are the rows of a page's tables that begin with these titles.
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
		switch {
		case slices.Equal(cells[:len(titles)], titles):
			within = true
		case within && cells[0] != "---":
			rows = append(rows, strings.Join(cells, " | ")+" |")
		}
	}
	return rows
}

// The README's table is an excerpt of the manual's.
func TestReadmeSaysTheSame(t *testing.T) {
	const page = "../docs/reference/limits.md"
	titles := []string{"job", "ClaudeFS"}
	all, some := figures(t, page, titles...), figures(t, "../README.md", titles...)
	if len(some) < 3 || len(all) <= len(some) {
		t.Fatalf("%d rows in README.md, %d in %s", len(some), len(all), page)
	}
	for _, row := range some {
		// The manual may have further columns, also between those of the README.
		excerpt := regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(row), ` \| `, ` \| (.* \| )?`))
		if !slices.ContainsFunc(all, excerpt.MatchString) {
			t.Errorf("%s lacks the row %s", page, row)
		}
	}
}
