package tidy

import (
	"fmt"
	"go/types"
	"maps"
	"slices"
)

// maxMethods is the most methods that a type may declare, unless largeTypes lists it.
const maxMethods = 80

// largeTypes gives the limits of the types that exceed maxMethods, by directory and name. A limit
// may only be lowered, and no type may be added.
var largeTypes = map[string]int{
	"admin.Client":                       120,
	"client.Client":                      157,
	"client.inode":                       120,
	"cluster.Cluster":                    85,
	"fuse.fileSystem":                    104,
	"gateway/nfs/internal/nfs4.compound": 100,
	"node.Node":                          94,
	"nvme.Log":                           93,
	"raftmeta.Node":                      108,
	"raftmeta/fsm.tx":                    159,
}

// typeSizes reports the types with too many methods, and the entries of limits that no type needs.
// Promoted methods, and methods in tests or generated code, do not count.
func typeSizes(tree Tree, limits map[string]int) (found []Violation) {
	unneeded := maps.Clone(limits)
	for _, p := range tree {
		for _, obj := range p.Info.Defs {
			count := p.countMethods(obj)
			if count <= maxMethods {
				continue
			}
			name := p.Dir + "." + obj.Name()
			delete(unneeded, name)
			if limit := max(limits[name], maxMethods); count > limit {
				found = append(found, p.at(obj.Pos(), "size", "%s has %d methods, at most %d: move a part of its state to a new type", name, count, limit))
			}
		}
	}
	for name := range unneeded {
		found = append(found, Violation{Path: "internal/tidy/methods.go", Rule: "size",
			Text: fmt.Sprintf("%s no longer exceeds %d methods: remove it from largeTypes", name, maxMethods)})
	}
	return found
}

// countMethods returns the number of hand-written methods of obj, or 0 if it defines no type.
func (p *Package) countMethods(obj types.Object) (count int) {
	if obj == nil {
		return 0
	}
	named, ok := obj.Type().(*types.Named)
	if !ok || named.Obj() != obj {
		return 0
	}
	files := p.code()
	for m := range named.Methods() {
		if slices.ContainsFunc(files, func(f *File) bool { return f.AST.Pos() <= m.Pos() && m.Pos() < f.AST.End() }) {
			count++
		}
	}
	return count
}
