package tidy

import (
	"bytes"
	"go/ast"
)

// linesWithoutComments returns the number of lines of node, less those that hold only comments.
func (p *Package) linesWithoutComments(f *File, node ast.Node) int {
	offset := p.Fset.File(node.Pos()).Offset
	start := offset(node.Pos())
	src := bytes.Clone(f.Src[start:offset(node.End())])
	for _, group := range f.AST.Comments {
		if group.Pos() < node.Pos() || group.End() > node.End() {
			continue
		}
		// Go source cannot contain NUL, so it can mark the bytes of comments.
		for i := offset(group.Pos()) - start; i < offset(group.End())-start; i++ {
			if src[i] != '\n' {
				src[i] = 0
			}
		}
	}
	lines := 0
	for line := range bytes.Lines(src) {
		onlyComment := bytes.IndexByte(line, 0) >= 0 && len(bytes.Trim(line, "\x00 \t\n")) == 0
		if !onlyComment {
			lines++
		}
	}
	return lines
}
