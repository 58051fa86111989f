package tidy

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestArchitectureMapsEveryPackage(t *testing.T) {
	tree, err := loadModule()
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(root, "docs/dev/ARCHITECTURE.md"))
	if err != nil {
		t.Fatal(err)
	}
	for dir := range tree {
		folder, _, _ := strings.Cut(strings.TrimPrefix(dir, "internal/"), "/")
		if !strings.Contains(string(page), "`"+folder+"`") {
			t.Errorf("the map in ARCHITECTURE.md lacks the folder of %s", dir)
		}
	}
}
