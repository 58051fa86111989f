package tidy

import (
	"go/ast"
	"go/types"
	"maps"
	"path"
	"slices"
	"strings"
)

// testOnlyDirs hold the packages that no command may link.
var testOnlyDirs = []string{"internal/testkit", "internal/sim", "test"}

// commandsWithoutTestCode reports each import through which a command reaches testOnlyDirs.
func commandsWithoutTestCode(tree Tree) []Violation {
	var found []Violation
	seen := map[*Package]bool{}
	var visit func(p *Package, command string)
	visit = func(p *Package, command string) {
		if p == nil || seen[p] {
			return
		}
		seen[p] = true
		for _, f := range p.code() {
			for _, spec := range f.AST.Imports {
				target, ours := strings.CutPrefix(importPath(spec.Path.Value), Module+"/")
				switch {
				case !ours:
				case withinAny(target, testOnlyDirs):
					found = append(found, p.at(spec.Pos(), "imports", "%s is only for tests, and %s would link it", target, command))
				default:
					visit(tree[target], command)
				}
			}
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(tree)) {
		if path.Dir(dir) == "cmd" {
			visit(tree[dir], dir)
		}
	}
	return found
}

// bubblesThroughTestkit reports each use of synctest.Test outside testkit.Bubble.
func bubblesThroughTestkit(p *Package) []Violation {
	var found []Violation
	for _, f := range p.Files {
		if f.Path == "internal/testkit/bubble.go" {
			continue
		}
		ast.Inspect(f.AST, func(n ast.Node) bool {
			if sel, ok := n.(*ast.SelectorExpr); ok && types.ExprString(sel) == "synctest.Test" {
				found = append(found, p.at(sel.Pos(), "bubble", "synctest.Test can crash the race detector: use testkit.Bubble"))
			}
			return true
		})
	}
	return found
}
