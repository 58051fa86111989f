package pathlist

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestRead(t *testing.T) {
	for text, want := range map[string]string{
		"":                                   `[] <nil>`,
		"\ufeff/a\r\n\r\n# note\n/b *[ \n/c": `["/a" "/b *[ " "/c"] <nil>`,
		`"/a\nb\xff"` + "\t# 0-4096\n/d #e":  `["/a\nb\xff" "/d #e"] <nil>`,
		"#a\nb\x00\"c\r\x00":                 `["#a\nb" "\"c\r"] <nil>`,
		"/a\n\"/b\n":                         `[] line 2: invalid quoted path`,
		`"/a" "/b"`:                          `[] line 1: invalid quoted path`,
		"\"/\xff\"":                          `[] line 1: invalid quoted path`,
		`"/a\x00"`:                           `[] line 1: invalid path`,
		"\xff\xfe/\x00a\x00":                 `[] the list is UTF-16`,
		"\x00/\x00a":                         `[] the list contains NUL`,
		strings.Repeat("a", maxPathBytes+1):  `[] line 1: the path exceeds`,
		strings.Repeat("a\n", MaxPaths+1):    `[] the list has more than`,
	} {
		paths, err := Read(strings.NewReader(text))
		if got := fmt.Sprintf("%q %v", paths, err); !strings.HasPrefix(got, want) {
			t.Errorf("%.40q: got %.80s, want %s", text, got, want)
		}
	}
}

func FuzzRoundTrip(f *testing.F) {
	for _, seed := range []string{"/a", "#a", `"a"`, " ", "a\r", "\ufeffa", "\xff\xfe", "a\nb", "a\x00b\x00"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		paths, _ := Read(strings.NewReader(text))
		if text != "" && len(text) <= maxPathBytes && !strings.Contains(text, "\x00") {
			paths = append(paths, text)
		}
		for _, path := range paths {
			if got, err := Read(strings.NewReader(Format(path) + "\n")); err != nil || !slices.Equal(got, []string{path}) {
				t.Errorf("%q came back as %q: %v", path, got, err)
			}
		}
	})
}
