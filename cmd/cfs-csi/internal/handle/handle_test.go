package handle

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestParseVolume(t *testing.T) {
	for id, want := range map[string]string{"a/pvc-1": "/pvc-1/data", "a:/": "/", "a:/x//y z/": "/x/y z"} {
		if v, err := ParseVolume(id); err != nil || v.Class != "a" || v.Dir() != want {
			t.Errorf("%q: got %+v, %v; want the directory %s", id, v, err, want)
		}
	}
	for _, id := range []string{"", "a/", "a/..", "../b", "/b", "a/b/c", "a/.csi", "a:/..", "a:/b/../../c", "..:/b", "a/b@c", "a/b\n"} {
		if _, err := ParseVolume(id); !errors.Is(err, cfs.Invalid) {
			t.Errorf("%q: got %v, want an invalid argument", id, err)
		}
	}
}

func TestLongNamesStayDistinct(t *testing.T) {
	a, errA := ShortName(strings.Repeat("x", 127) + "a")
	b, errB := ShortName(strings.Repeat("x", 127) + "b")
	id := Snapshot{Volume{Class: strings.Repeat("c", 30), Name: a}, b}.String()
	if errA != nil || errB != nil || a == b || len(id) > 128 {
		t.Errorf("got %q, %v, %v", id, errA, errB)
	}
}

func FuzzParse(f *testing.F) {
	for _, id := range []string{"a/b", "a:/b/c", "a/b@c", "a:/../b"} {
		f.Add(id)
	}
	f.Fuzz(func(t *testing.T, id string) {
		if v, err := ParseVolume(id); err == nil {
			if again, err := ParseVolume(v.String()); err != nil || again != v || !filepath.IsLocal("."+v.Dir()) {
				t.Errorf("%q parses as %+v, and then as %+v, %v", id, v, again, err)
			}
		}
		if s, err := ParseSnapshot(id); err == nil && s.String() != id {
			t.Errorf("%q parses as %q", id, s)
		}
	})
}
