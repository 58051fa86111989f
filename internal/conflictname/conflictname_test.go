package conflictname

import (
	"strings"
	"testing"
)

func TestOriginal(t *testing.T) {
	for name, want := range map[string]Kind{
		"prod.env": Ordinary, ".env": Ordinary, "a.cfs-conflict-b-1": Ordinary, "..cfs-conflict-b-1": Ordinary,
		"..env.cfs-conflict-b-1+": Known, Prefix(strings.Repeat("x", 160)): Known,
		Prefix(strings.Repeat("x", 161)): Unknown, ".moved.cfs-conflict-b-1": Unknown, ".cfs-moving-7-0-1": Unknown,
	} {
		if _, got := Original(name); got != want {
			t.Errorf("kind of %q = %d, want %d", name, got, want)
		}
	}
}

// FuzzOriginal checks that a conflict name never passes for that of another name.
func FuzzOriginal(f *testing.F) {
	for _, name := range []string{"a", ".env", "moved", strings.Repeat("😀", 60), "abc" + strings.Repeat("😀", 60), ".a.cfs-conflict-"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		want, _ := Original(name)
		got, kind := Original(Prefix(name) + "site-1")
		if name != "" && kind != Unknown && got != want {
			t.Errorf("the copy of %q has the original %q, of kind %d", name, got, kind)
		}
	})
}
