package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// list returns the names of a directory, read in pages, and whether they came in cookie order.
func (h *harness) list(dir cfs.Ino, byCookie bool) (names []string, ordered bool) {
	h.t.Helper()
	q := &cfs.Query{Kind: cfs.QueryReadDir, Dir: dir, ByCookie: byCookie, Limit: 100}
	for {
		a := h.read(q)
		for _, e := range a.Entries {
			names, q.Name, q.Off = append(names, e.Name), e.Name, cfs.Cookie(e.Name)
		}
		if !a.More {
			return names, a.ByCookie
		}
	}
}

func (h *harness) wantIndexed(dir cfs.Ino, indexed bool) {
	h.t.Helper()
	want, _ := h.list(dir, false)
	if indexed {
		slices.SortFunc(want, func(a, b string) int { return cmp.Compare(cfs.Cookie(a), cfs.Cookie(b)) })
	}
	if got, ordered := h.list(dir, true); ordered != indexed || !slices.Equal(got, want) {
		h.t.Fatalf("directory %d: %d names, in cookie order: %v; want %d, %v", dir, len(got), ordered, len(want), indexed)
	}
}

// TestIndexMigration upgrades a state with entries, and changes them while they are being indexed.
func TestIndexMigration(t *testing.T) {
	h := newHarness(t)
	s := h.open("x")
	create := func(dir cfs.Ino, name string, mode uint32) cfs.Ino {
		return h.do(s, cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: name, Attr: cfs.Attr{Mode: mode}}).Results[0].Attr.Ino
	}
	large := create(cfs.RootIno, "large", cfs.ModeDir)
	for i := range 2*indexBatch + 100 {
		create(large, fmt.Sprintf("f%04d", i), cfs.ModeRegular)
	}
	h.wantIndexed(cfs.RootIno, false)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelDirectories})
	h.wantIndexed(cfs.RootIno, false)
	h.do(0, cfs.Op{Kind: cfs.OpReap})
	h.wantIndexed(cfs.RootIno, true)
	h.wantIndexed(large, false)

	// Change entries before, at and after the point that the indexing has reached.
	cursor := fmt.Sprintf("f%04d", indexBatch-1)
	if at, _, _ := h.kv.Get(schema.CounterKey(schema.Unindexed)); string(at) != string(schema.DirentKey(large, cursor)) {
		t.Fatalf("indexing has reached %q, want %s", at, cursor)
	}
	for _, op := range []cfs.Op{
		{Kind: cfs.OpUnlink, Name: "f0001"},
		{Kind: cfs.OpUnlink, Name: cursor},
		{Kind: cfs.OpUnlink, Name: "f2000"},
		{Kind: cfs.OpRename, Name: "f2001", NewDir: large, NewName: "f0002"},
		{Kind: cfs.OpRename, Name: "f0003", NewDir: large, NewName: "f2002", Flags: cfs.RenameExchange},
		{Kind: cfs.OpRename, Name: "f2003", NewDir: cfs.RootIno, NewName: "moved"},
		{Kind: cfs.OpCreate, Name: "a", Attr: cfs.Attr{Mode: cfs.ModeDir}},
		{Kind: cfs.OpRmdir, Name: "a"},
		{Kind: cfs.OpCreate, Name: "z", Attr: cfs.Attr{Mode: cfs.ModeRegular}},
	} {
		op.Dir = large
		h.do(s, op)
		h.wantConsistent()
	}
	if n := h.reapAll(); n != 2 {
		t.Errorf("indexing took %d more commands, want 2", n)
	}
	h.wantConsistent()
	h.wantIndexed(cfs.RootIno, true)
	h.wantIndexed(large, true)
}

func TestReadDirMarksInodesWithoutXattrs(t *testing.T) {
	h := newHarness(t)
	s := h.open("x")
	with := map[string]bool{"a": true, "d": true, "e": true}
	for _, name := range []string{"e", "d", "c", "b", "a", "f"} {
		if ino := h.create(s, name); with[name] {
			h.do(s, cfs.Op{Kind: cfs.OpSetXattr, Ino: ino, Name: "user.x"})
		}
	}
	a := h.read(&cfs.Query{Kind: cfs.QueryReadDir, Dir: cfs.RootIno, WithAttrs: true, Names: []string{"f", "absent", "a", "b", "d", "e"}})
	var names string
	for _, e := range a.Entries {
		if names += e.Name; e.Attr == nil || e.Attr.Ino != e.Ino || e.NoXattrs == with[e.Name] {
			t.Errorf("entry %+v", e)
		}
	}
	if names != "fabde" {
		t.Errorf("listed %q, want fabde", names)
	}
}
