package admin

import (
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestNodeNamed(t *testing.T) {
	nodes := []cfs.Node{
		{ID: 1, Addr: "a.east.example:9400"}, {ID: 2, Addr: "a.west.example:9400"},
		{ID: 3, Addr: "b.east.example:9400"}, {ID: 4, Addr: "c:9400"}, {ID: 5, Addr: "c:9401"},
		{ID: 6, Addr: "192.0.2.1:9400"}, {ID: 7, Addr: "[::1]:9400"},
		{ID: 8, Addr: "d:9400"}, {ID: 9, Addr: "d.east.example:9400"},
	}
	for name, want := range map[string]cfs.NodeID{
		"a.west.example": 2, "b": 3, "B.East.Example": 3, "c:9401": 5, "192.0.2.1": 6, "::1": 7,
	} {
		if got, err := named(nodes, name); got != want || err != nil {
			t.Errorf("%s: got node %d, %v; want node %d", name, got, err, want)
		}
	}
	for name, want := range map[string]string{
		"a":              "matches nodes 1 (a.east.example:9400), 2 (a.west.example:9400)",
		"c":              "matches nodes 4 (c:9400), 5 (c:9401)",
		"d":              "matches nodes 8",
		"b.west.example": "no node",
		"192.0.2":        "no node",
	} {
		if _, err := named(nodes, name); cfs.KindOf(err) != cfs.Usage || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want a usage error with %q", name, err, want)
		}
	}
}

func named(nodes []cfs.Node, name string) (cfs.NodeID, error) {
	return onlyNode(slices.DeleteFunc(slices.Clone(nodes), func(n cfs.Node) bool { return !hasName(n, name) }), name)
}
