package tidy

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

// root is the module's root, as a test of this package sees it.
const root = "../.."

// loadModule parses the module once for all tests, since that takes seconds.
var loadModule = sync.OnceValues(func() (Tree, error) { return Load(root) })

func TestTree(t *testing.T) {
	testkit.Smoke(t)
	tree, err := loadModule()
	if err != nil {
		t.Fatal(err)
	}
	if tree["cfs"] == nil || tree["internal/tidy"] == nil {
		t.Fatalf("the tree at %s has %d packages, and not those that it must have", root, len(tree))
	}
	for _, v := range Check(tree) {
		t.Error(v)
	}
}

func TestModulePath(t *testing.T) {
	mod, err := os.ReadFile(filepath.Join(root, "go.mod"))
	if err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(string(mod), "module "+Module+"\n") {
		t.Fatalf("go.mod is not that of module %s", Module)
	}
}

func TestTablesAreInOrder(t *testing.T) {
	for _, r := range importTable {
		if r.why == "" {
			t.Errorf("the row of %s has no reason", r.dir)
		}
		for _, target := range r.may {
			if target = strings.TrimSuffix(strings.TrimSuffix(target, "..."), "/"); target != "" && rowOf(target) == nil {
				t.Errorf("the row of %s names %s, which has no row", r.dir, target)
			}
		}
	}
	for _, m := range moduleTable {
		if m.why == "" {
			t.Errorf("the row of %s has no reason", m.path)
		}
	}
}
