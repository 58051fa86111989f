package demo

import (
	"io"
	"slices"
	"strings"
	"testing"
)

func TestDemoWithoutGo(t *testing.T) {
	d := &demo{opt: Options{Short: true}, files: osFS{}, dir: t.TempDir(), point: t.TempDir(), out: &printer{w: io.Discard}}
	if slices.ContainsFunc(d.steps(), func(s step) bool { return strings.Contains(s.title, "Go ") }) {
		t.Error("a step needs Go")
	}
	if err := d.copyTree(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := d.want.verify(t.Context(), osFS{}, d.point, func(int64) {}); err != nil || d.want.files != shortTreeFiles {
		t.Errorf("%d files: %v", d.want.files, err)
	}
}
