package patience

import (
	"slices"
	"testing"
)

// Check looks only at the rows of its programs, so it would miss a row that no test records.
func TestManualHasOneRowForEachClientAndKind(t *testing.T) {
	headings := []string{"client", "calls"}
	for _, column := range columns {
		headings = append(headings, string(column))
	}
	want := [][]string{headings}
	for _, client := range clients {
		for _, kind := range kinds {
			want = append(want, []string{string(client), string(kind)})
		}
	}
	rows := manualRows(t)
	if len(rows) != len(want) {
		t.Fatalf("the table in %s has %d lines, want %d", manualPage, len(rows), len(want))
	}
	for i, row := range rows {
		if len(row) != len(headings) || !slices.Equal(row[:len(want[i])], want[i]) {
			t.Errorf("got the line %q, want one that begins with %q", row, want[i])
		}
	}
}

func TestDescribes(t *testing.T) {
	for _, c := range []struct {
		documented, got string
		want            bool
	}{
		{noError, noError, true},
		{noError, "`EIO`", false},
		{noError, "no error; few succeed", false},
		{"`EIO`", noError, false},
		{"sometimes `EIO`", noError, true},
		{"sometimes `EIO`", "`EIO`", true},
		{"sometimes `EIO`", "`EIO`, `ESTALE`", false},
		{"sometimes `EIO`", "`EIO`; few succeed", false},
		{"sometimes `EIO`", "not run", false},
	} {
		if describes(c.documented, c.got) != c.want {
			t.Errorf("%q describes %q: want %v", c.documented, c.got, c.want)
		}
	}
}
