package tidy

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestUnsafeUsesAreDocumented compares the files that import unsafe with the table in
// docs/dev/security-design.md.
func TestUnsafeUsesAreDocumented(t *testing.T) {
	doc, err := os.ReadFile(filepath.Join(root, "docs/dev/security-design.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(doc), "\n## Uses of unsafe\n")
	var listed, found []string
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\S+\\.go)` \\| \\S").FindAllStringSubmatch(section, -1) {
		listed = append(listed, row[1])
	}
	tree, err := loadModule()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range tree {
		for _, f := range p.Files {
			for _, spec := range f.AST.Imports {
				if importPath(spec.Path.Value) == "unsafe" {
					found = append(found, f.Path)
				}
			}
		}
	}
	slices.Sort(found)
	if len(found) == 0 || !slices.Equal(found, listed) {
		t.Errorf("these files import unsafe:\n%v\ndocs/dev/security-design.md lists:\n%v", found, listed)
	}
}
