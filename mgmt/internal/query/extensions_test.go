package query

import (
	"bytes"
	"os"
	"testing"
)

// The package's notices cover only the extensions that cfs-query needs.
func TestProgramLinksOnlyNeededExtensions(t *testing.T) {
	e, snap := newEngine(t, Config{}), sampleIndex(t)
	binary, err := os.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		extension, text string // The text is in the extension's archive, and in no other.
		linked          bool
	}{
		{"parquet", "duckdb_apache", true},
		{"tpch", "sheaves", false},
		{"tpcds", "ca_street_type", false},
		{"httplib", "cpp-httplib", false},
	} {
		if got := bytes.Contains(binary, []byte(tc.text)); got != tc.linked {
			t.Errorf("cfs-query has %q of the extension %s: %t, want %t", tc.text, tc.extension, got, tc.linked)
		}
	}

	// One function each of core_functions, icu and json.
	r, err := e.SQL(t.Context(), snap, root, `SELECT bit_count(7),
		hour(timezone('Asia/Tokyo', TIMESTAMPTZ '2020-01-01 00:00:00+00')), json_array_length('[1, 2]')`, 0)
	wantRows(t, r, err, "3 9 2")
}
