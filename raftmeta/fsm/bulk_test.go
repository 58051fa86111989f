package fsm

import (
	"errors"
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/check"
)

func bulkTree() BulkTree {
	return BulkTree{Dirs: 3, PerDir: 5, Listed: 40, List: "list",
		Dir: func(i int) string { return fmt.Sprintf("d%02d", i) }, File: func(i int) string { return fmt.Sprintf("f%02d", i) }}
}

// A state made in bulk is one that commands could have made, and goes on as such.
func TestBulkLoad(t *testing.T) {
	testkit.Bulk(t)
	h := newHarness(t)
	if err := BulkLoad(h.kv, bulkTree(), h.kv.Set); err != nil {
		t.Fatal(err)
	}
	if found := checkState(h.kv); found != "" {
		t.Fatal(found)
	}
	h.index = bulkIndex
	s := h.open("x")
	h.create(s, "new")
	if found := checkState(h.kv); found != "" {
		t.Fatal(found)
	}
	a, err := Read(h.kv, &cfs.Query{Kind: cfs.QueryLookup, Dir: cfs.RootIno, Name: "list"})
	if err != nil || a.Kind != cfs.KindOK {
		t.Fatal(a, err)
	}
	a, err = Read(h.kv, &cfs.Query{Kind: cfs.QueryReadDir, Dir: a.Attr.Ino})
	if err != nil || len(a.Entries) != 40 || a.Entries[39].Name != "f39" {
		t.Errorf("%d entries, %v", len(a.Entries), err)
	}
	if err := BulkLoad(h.kv, bulkTree(), h.kv.Set); !errors.Is(err, cfs.Conflict) {
		t.Errorf("over another state: %v", err)
	}
}

// The rows that a check reads do not depend on how many inodes it may keep in memory.
func TestCheckIsLinear(t *testing.T) {
	for _, dirs := range []int{10, 100} {
		h, tree := newHarness(t), bulkTree()
		tree.Dirs, tree.PerDir = dirs, 50
		if err := BulkLoad(h.kv, tree, h.kv.Set); err != nil {
			t.Fatal(err)
		}
		h.index = bulkIndex
		h.cluster(3, 2)
		s, stripes := h.open("writer"), uint64(10*dirs)
		for file, i := h.create(s, "data"), uint64(0); i < stripes; i++ {
			h.writeStripe(s, file, i<<20, 1<<20)
		}
		counter := &lookups{memKV: h.kv}
		r, err := check.Run(counter, 10)
		if err != nil || r.Faults != 0 || r.Stripes != stripes {
			t.Fatalf("check = %+v, %v", r, err)
		}
		if rows, read := h.kv.tree.Len(), counter.rows+counter.gets; read > 2*rows {
			t.Errorf("%d directories: read %d rows of a state with %d", dirs, read, rows)
		}
	}
}
