package exclude

import (
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestPatterns(t *testing.T) {
	paths := []string{"a", "a/b", "a/x/b", "b", "c.o", "x/a/b", "x/c.o", "p"}
	for pattern, want := range map[string]string{
		"b":        "a/b a/x/b b x/a/b",
		"*.o":      "c.o x/c.o",
		"./b":      "b",
		"a/b/":     "a/b x/a/b",
		"a/**/b":   "a/b a/x/b x/a/b",
		"/p/a/**":  "a/b a/x/b",
		"/*/b":     "b",
		"/**/p/b":  "b",
		"/other/b": "",
		"/b":       "",
	} {
		all, err := Parse([]string{pattern}, "/p")
		got := slices.DeleteFunc(slices.Clone(paths), func(name string) bool { return !all.Cover(SplitPath(name)) })
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%q excludes %q, want %q: %v", pattern, got, want, err)
		}
	}
	for _, pattern := range []string{"", "/", ".", "/p", "/*", "[", "a\\", "!a", "../a", "a\nb", "a/**/b/**/c"} {
		if _, err := Parse([]string{pattern}, "/p"); cfs.KindOf(err) != cfs.Usage {
			t.Errorf("%q: got %v, want a usage error", pattern, err)
		}
	}
}
