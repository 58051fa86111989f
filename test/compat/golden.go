package compat

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Testdata is the directory of the lists, relative to test/compat and to each command's package.
const Testdata = "../../test/compat/testdata"

// ReadList returns the lines of a file.
func ReadList(t testing.TB, path string) []string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
}

// CheckList compares the golden list at path with items, which have the form "name: description".
// It fails the test for each line that is not among items. Items with a new name fail the test
// too, unless update is set: then they are appended to the list.
func CheckList(t testing.TB, path string, items []string, update bool) {
	t.Helper()
	listed := ReadList(t, path)
	current := map[string]string{}
	for _, item := range items {
		name, description, _ := strings.Cut(item, ": ")
		if other, ok := current[name]; ok && other != description {
			t.Errorf("%s is both %q and %q", name, other, description)
		}
		current[name] = description
	}
	file := filepath.Base(path)
	for _, line := range listed {
		name, want, _ := strings.Cut(line, ": ")
		if got, ok := current[name]; !ok {
			t.Errorf("%s: incompatible change: %s was removed", file, name)
		} else if got != want {
			t.Errorf("%s: incompatible change: %s was %q and is now %q", file, name, want, got)
		}
		delete(current, name)
	}
	var added []string
	for name, description := range current {
		added = append(added, name+": "+description)
	}
	slices.Sort(added)
	switch {
	case len(added) == 0:
	case update:
		text := strings.Join(append(listed, added...), "\n") + "\n"
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	default:
		dir, _ := filepath.Abs(".") // only for the message
		test, _, _ := strings.Cut(t.Name(), "/")
		t.Errorf("%s lacks %d new items, such as %q: run go test -C %s -run %s -update",
			file, len(added), added[0], dir, test)
	}
}
