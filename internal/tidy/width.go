package tidy

import (
	"bytes"
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// maxCommentColumns is the last column that a comment may reach. A tab counts as one column.
const maxCommentColumns = 100

// released lists the Go files and shell scripts of the first release, one path per line. They are
// exempt from commentWidths and from hack/lint.sh.
//
//go:embed released.txt
var released string

// commentWidths reports comment lines that are too long in files added after the first release,
// tests included. Generated files, directives and single words such as URLs are exempt.
func commentWidths(p *Package) []Violation {
	exempt := strings.Fields(released)
	var found []Violation
	for _, f := range p.Files {
		if f.Generated || slices.Contains(exempt, f.Path) {
			continue
		}
		lines := bytes.Split(f.Src, []byte("\n"))
		for _, group := range f.AST.Comments {
			for _, c := range group.List {
				first := p.Fset.PositionFor(c.Pos(), false).Line
				for i, text := range strings.Split(c.Text, "\n") {
					width := utf8.RuneCount(lines[first+i-1])
					if width > maxCommentColumns && wrappable(text) {
						found = append(found, Violation{Path: f.Path, Line: first + i, Rule: "width",
							Text: fmt.Sprintf("comment line has %d columns: wrap it at %d", width, maxCommentColumns)})
					}
				}
			}
		}
	}
	return found
}

// wrappable reports whether a line of a comment can be split.
func wrappable(text string) bool {
	if strings.HasPrefix(text, "//go:") || strings.HasPrefix(text, "//lint:") {
		return false
	}
	return len(strings.Fields(strings.TrimPrefix(text, "//"))) > 1
}
