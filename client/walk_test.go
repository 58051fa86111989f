package client_test

import (
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// A walk of a tree asks for each directory once, and mostly before its turn.
func TestWalkIsListedAhead(t *testing.T) { inBubble(t, testWalkIsListedAhead) }

func testWalkIsListedAhead(t *testing.T) {
	cl := newCluster(t, oneDevice)
	writer, reader := cl.mount(t), cl.mount(t)
	dirs := 1
	var grow func(dir cfs.Ino, depth int)
	grow = func(dir cfs.Ino, depth int) {
		for i := range 3 {
			a, err := writer.Create(t.Context(), me, dir, fmt.Sprint(i), cfs.ModeDir|0o755, 0, "", true)
			must(t, err)
			if dirs++; depth > 0 {
				grow(a.Ino, depth-1)
			}
		}
	}
	grow(cfs.RootIno, 2)
	must(t, writer.Flush(t.Context()))
	asked := cl.countQueries()
	seen := 0
	var visit func(dir cfs.Ino)
	visit = func(dir cfs.Ino) {
		seen++
		for _, e := range entries(t, reader, dir) {
			visit(e.Ino)
		}
	}
	visit(cfs.RootIno)
	if n := asked(cfs.QueryReadDir); seen != dirs || n < dirs || n > dirs+dirs/4 {
		t.Errorf("%d directories of %d, %d questions", seen, dirs, n)
	}
}
