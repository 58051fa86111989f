package tidy

import (
	"crypto/sha256"
	_ "embed"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

// headerBaseline lists the headers that hid an effect before the rule existed, one key per line.
// TestHeaderBaseline requires a line to be removed together with its header.
//
//go:embed headers.txt
var headerBaseline string

// hiddenEffect is an if or switch header whose initial statement runs only for its effect.
type hiddenEffect struct {
	pos token.Pos
	// key consists of the file, the declaration and a hash of the header. It survives edits to the
	// surrounding code, but not an edit of the header or a move to another function.
	key string
}

// effectsOutsideHeaders reports hidden effects that are not in the baseline, also in tests.
func effectsOutsideHeaders(p *Package) []Violation {
	return unlistedEffects(p, headerBaseline)
}

func unlistedEffects(p *Package, baseline string) []Violation {
	exempt := strings.Split(baseline, "\n")
	var found []Violation
	for _, e := range hiddenEffects(p) {
		if i := slices.Index(exempt, e.key); i >= 0 {
			// A line exempts one header, so a copy in the same function is reported.
			exempt[i] = ""
			continue
		}
		found = append(found, p.at(e.pos, "header", "the header hides an effect: move the statement to its own line"))
	}
	return found
}

func hiddenEffects(p *Package) []hiddenEffect {
	var found []hiddenEffect
	for _, f := range p.Files {
		if f.Generated {
			continue
		}
		offset := p.Fset.File(f.AST.Package).Offset
		for _, decl := range f.AST.Decls {
			for node := range ast.Preorder(decl) {
				first, body := splitHeader(node)
				if !onlyEffect(first) {
					continue
				}
				// Indentation changes with the enclosing blocks, so the hash ignores it.
				words := strings.Fields(string(f.Src[offset(node.Pos()):offset(body.Pos())]))
				sum := sha256.Sum256([]byte(strings.Join(words, " ")))
				found = append(found, hiddenEffect{first.Pos(), fmt.Sprintf("%s %s %x", f.Path, declName(decl), sum[:4])})
			}
		}
	}
	return found
}

// splitHeader returns the initial statement and the body of an if or switch, and otherwise nil.
func splitHeader(node ast.Node) (ast.Stmt, *ast.BlockStmt) {
	switch n := node.(type) {
	case *ast.IfStmt:
		return n.Init, n.Body
	case *ast.SwitchStmt:
		return n.Init, n.Body
	case *ast.TypeSwitchStmt:
		return n.Init, n.Body
	}
	return nil, nil
}

// onlyEffect reports whether stmt is a call, a channel operation or an increment, and binds no
// result to a name.
func onlyEffect(stmt ast.Stmt) bool {
	switch s := stmt.(type) {
	case *ast.ExprStmt, *ast.IncDecStmt, *ast.SendStmt:
		return true
	case *ast.AssignStmt:
		// "n += 1" and "_ = f()" are other spellings of an increment and a bare call.
		compound := s.Tok != token.ASSIGN && s.Tok != token.DEFINE
		return compound || !slices.ContainsFunc(s.Lhs, func(e ast.Expr) bool { return types.ExprString(e) != "_" })
	}
	return false
}

// declName returns "f" for a function, "T.m" for a method, and "var" for any other declaration.
func declName(decl ast.Decl) string {
	fn, ok := decl.(*ast.FuncDecl)
	if !ok {
		return "var"
	}
	if fn.Recv.NumFields() == 0 {
		return fn.Name.Name
	}
	return strings.TrimPrefix(types.ExprString(fn.Recv.List[0].Type), "*") + "." + fn.Name.Name
}
