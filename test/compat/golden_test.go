package compat

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "append new items to the golden lists")

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// errorRecorder collects errors instead of failing the test.
type errorRecorder struct {
	testing.TB
	errors []string
}

func (r *errorRecorder) Errorf(format string, args ...any) {
	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

func TestCheckList(t *testing.T) {
	const list = "b: 1\nc: 2\n"
	for _, test := range []struct {
		name, items string
		update      bool
		wantError   string
		appended    string
	}{
		{name: "equal", items: "c: 2,b: 1"},
		{name: "removed", items: "b: 1", wantError: "c was removed"},
		{name: "changed", items: "b: 1,c: 3", wantError: `c was "2" and is now "3"`},
		{name: "added", items: "a: 0,b: 1,c: 2", wantError: "-run TestCheckList -update"},
		{name: "update appends", items: "a: 0,b: 1,c: 2", update: true, appended: "a: 0\n"},
		{name: "update keeps a removed item", items: "a: 0,b: 1", update: true,
			wantError: "c was removed", appended: "a: 0\n"},
		{name: "update keeps a changed item", items: "b: 1,c: 3", update: true, wantError: "c was"},
	} {
		t.Run(test.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "list.txt")
			must(t, os.WriteFile(path, []byte(list), 0o644))
			r := &errorRecorder{TB: t}
			CheckList(r, path, strings.Split(test.items, ","), test.update)
			got := strings.Join(r.errors, "\n")
			if (got == "") != (test.wantError == "") || !strings.Contains(got, test.wantError) {
				t.Errorf("errors = %q, want %q", got, test.wantError)
			}
			text, err := os.ReadFile(path)
			must(t, err)
			if want := list + test.appended; string(text) != want {
				t.Errorf("list = %q, want %q", text, want)
			}
		})
	}
}
