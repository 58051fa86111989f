package tidy

import "strings"

// A leaf is a package of internal that imports only cfs and the standard library. It cannot turn an
// import upwards, so the table need not list it.

// closedDirs are the packages, with all below them, that may import only what their rows list.
// Most are pure, and a leaf may read a clock or a file.
var closedDirs = []string{
	"cfs", "ec", "perm", "wire/wirepb", "internal",
	"client/internal/dirty", "client/internal/metacache", "client/internal/prefetch",
	"fuse/internal/kernelcache", "raftmeta/fsm", "raftmeta/lease",
}

// testSupportDirs are no leaves, because the product must not come to depend on them.
var testSupportDirs = []string{
	"internal/planted", "internal/ports", "internal/sim", "internal/testkit", "internal/tidy", "internal/verify",
}

// mayImportLeaf reports whether target is a leaf that p may import without its row saying so.
func (p *Package) mayImportLeaf(target string) bool {
	leaf := p.tree[target]
	if leaf == nil || withinAny(p.Dir, closedDirs) || !within(target, "internal") || withinAny(target, testSupportDirs) {
		return false
	}
	for _, f := range leaf.code() {
		for _, spec := range f.AST.Imports {
			path := importPath(spec.Path.Value)
			first, _, _ := strings.Cut(path, "/")
			if isStandard := !strings.Contains(first, "."); !isStandard && path != Module+"/cfs" {
				return false
			}
		}
	}
	return true
}
