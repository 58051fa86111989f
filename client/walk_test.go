package client

import (
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// dirents are directories as a listing has them.
func dirents(inos ...cfs.Ino) (all []cfs.Dirent) {
	for _, i := range inos {
		all = append(all, cfs.Dirent{Name: fmt.Sprint(i), Ino: i, Mode: cfs.ModeDir})
	}
	return append(all, cfs.Dirent{Name: "file", Ino: 1 << 40, Mode: cfs.ModeRegular})
}

func TestWalkOrder(t *testing.T) {
	tree := map[cfs.Ino][]cfs.Dirent{
		1: dirents(2, 3, 4), 2: dirents(5, 6), 3: dirents(), 4: dirents(7), 5: dirents(), 6: dirents(8), 7: dirents(), 8: dirents(),
	}
	order := []cfs.Ino{1, 2, 5, 6, 8, 3, 4, 7}
	var w walks
	ahead := map[cfs.Ino]bool{}
	for at, dir := range order {
		first, turn := w.listed(dir, tree[dir])
		if turn != 0 != (at > 0) {
			t.Fatalf("directory %d: its turn: %v", dir, turn)
		}
		if at == 0 {
			continue
		}
		for next := w.next(turn, dir, first); next != 0; next = w.next(turn, dir, first) {
			if ahead[next] {
				t.Errorf("directory %d is listed ahead twice", next)
			}
			ahead[next] = true
			w.end(next, tree[next])
		}
		for _, i := range order[at+1 : min(at+1+maxStride, len(order))] {
			if !ahead[i] {
				t.Errorf("after directory %d directory %d is not listed ahead", dir, i)
			}
		}
	}
	for _, dir := range []cfs.Ino{7, 3, 6, 2} {
		if _, turn := w.listed(dir, tree[dir]); turn != 0 {
			t.Errorf("directory %d is listed in no order, and it was its turn", dir)
		}
	}
	if len(w.listing) != 0 {
		t.Errorf("%v are left", w.listing)
	}
}

// A walk of a tree asks for each directory once, and mostly before its turn.
func TestWalkIsListedAhead(t *testing.T) { inBubble(t, testWalkIsListedAhead) }

func testWalkIsListedAhead(t *testing.T) {
	b := newBed(t, 3)
	writer, reader := b.mount(t), b.mount(t)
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
	asked := b.queries()
	seen := 0
	var visit func(dir cfs.Ino)
	visit = func(dir cfs.Ino) {
		seen++
		for _, e := range entries(t, reader, dir) {
			visit(e.Ino)
		}
	}
	visit(cfs.RootIno)
	if n := int(asked(cfs.QueryReadDir)); seen != dirs || n < dirs || n > dirs+dirs/4 {
		t.Errorf("%d directories of %d, %d questions", seen, dirs, n)
	}
}
