package deleted

import (
	"path"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxTreePause is the longest pause within one removal of a tree.
	maxTreePause = 5 * time.Minute
	// maxCheckedNames bounds the removed names that one search looks for in snapshots.
	maxCheckedNames = 1 << 16
)

// tree is the removal of a directory, with the removals below it that have led up to it.
type tree struct {
	uid *uint32
	// firstIndex and firstNS are those of the earliest removal.
	firstIndex uint64
	firstNS    int64
	names      uint64    // below the directory
	inos       []cfs.Ino // of those names, as far as maxCheckedNames allows
}

// treeFolder attributes removals to trees. It must see the rows from the newest to the oldest. The
// zero value is ready.
type treeFolder struct {
	open    map[string]*tree // by path
	firstNS int64            // the earliest of all trees
	inos    int
}

// begin returns a new tree if the row is the removal of a directory, or else nil.
func (f *treeFolder) begin(k *key) *tree {
	if k.Event != Removed || k.Type != "dir" {
		return nil
	}
	if f.open == nil {
		f.open = map[string]*tree{}
	}
	t := &tree{uid: k.UID, firstIndex: k.Index, firstNS: k.Time}
	f.open[k.Path], f.firstNS = t, k.Time
	return t
}

// wants reports whether a row of that time could still belong to a tree.
func (f *treeFolder) wants(timeNS int64) bool {
	return len(f.open) > 0 && f.firstNS-timeNS <= int64(maxTreePause)
}

// fold adds a row to the tree whose removal it is part of, and reports whether there is one. That
// needs the same user, but not the same client, because parallel tools use several.
func (f *treeFolder) fold(k *key) bool {
	if !f.wants(k.Time) {
		clear(f.open)
		return false
	}
	// Before this row, the path was that of another directory.
	delete(f.open, k.Path)
	delete(f.open, k.NewPath)
	if k.Event != Removed {
		return false
	}
	for dir := path.Dir(k.Path); len(dir) > 1; dir = path.Dir(dir) {
		t := f.open[dir]
		if t == nil || !sameUser(t.uid, k.UID) || t.firstNS-k.Time > int64(maxTreePause) {
			continue
		}
		t.firstIndex, t.firstNS = k.Index, k.Time
		f.firstNS = k.Time
		t.names++
		if f.inos < maxCheckedNames {
			t.inos = append(t.inos, cfs.Ino(k.Ino))
			f.inos++
		}
		return true
	}
	return false
}

func sameUser(a, b *uint32) bool {
	if a == nil || b == nil {
		return a == b
	}
	return *a == *b
}
