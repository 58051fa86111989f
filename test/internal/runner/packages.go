package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const modulePrefix = "github.com/claudefs/claudefs/"

// slowModules take minutes to compile once more for the race detector.
var slowModules = []string{"github.com/aws/", "github.com/versity/", "github.com/parquet-go/"}

// pkg is a package with tests. The exported fields come from "go list".
type pkg struct {
	ImportPath, Name, Dir              string
	GoFiles, TestGoFiles, XTestGoFiles []string
	Deps, TestImports, XTestImports    []string

	concurrent bool     // the package or its tests use goroutines, locks or sockets
	longTests  []string // the tests that call testkit.Long
}

// loadPackages returns the packages that match the patterns and have tests.
func loadPackages(goCommand string, patterns []string) ([]*pkg, error) {
	const fields = "ImportPath,Name,Dir,GoFiles,TestGoFiles,XTestGoFiles,Deps,TestImports,XTestImports"
	cmd := exec.Command(goCommand, append([]string{"list", "-json=" + fields}, patterns...)...)
	// Without cgo the list lacks cmd/cfs-query, which mgmt/internal/query tests as a program.
	cmd.Env, cmd.Stderr = append(os.Environ(), "CGO_ENABLED=0"), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	var packages []*pkg
	for list := json.NewDecoder(bytes.NewReader(out)); list.More(); {
		p := new(pkg)
		if err := list.Decode(p); err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		for _, name := range slices.Concat(p.GoFiles, p.TestGoFiles, p.XTestGoFiles) {
			if err := p.scan(filepath.Join(p.Dir, name)); err != nil {
				return nil, err
			}
		}
		if p.testFiles() > 0 {
			packages = append(packages, p)
		}
	}
	// Large packages start first, so that none of them runs alone at the end.
	slices.SortStableFunc(packages, func(a, b *pkg) int { return b.testFiles() - a.testFiles() })
	return packages, nil
}

func (p *pkg) testFiles() int { return len(p.TestGoFiles) + len(p.XTestGoFiles) }

// scan records the concurrency and the long tests of a source file.
func (p *pkg) scan(path string) error {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	for _, decl := range file.Decls {
		ast.Inspect(decl, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.GoStmt, *ast.ChanType:
				p.concurrent = true
			case *ast.ImportSpec:
				elements := strings.Split(strings.Trim(n.Path.Value, `"`), "/")
				p.concurrent = p.concurrent || slices.Contains(elements, "sync") || n.Path.Value == `"net"`
			case *ast.SelectorExpr:
				if n.Sel.Name != "Long" || types.ExprString(n.X) != "testkit" {
					break
				}
				if fn, ok := decl.(*ast.FuncDecl); ok && strings.HasPrefix(fn.Name.Name, "Test") {
					p.longTests = append(p.longTests, fn.Name.Name)
				} else {
					err = fmt.Errorf("%v: call testkit.Long in a Test function, or no suite runs the test", fset.Position(n.Pos()))
				}
			}
			return true
		})
	}
	return err
}

// dependsOn reports whether a dependency, or an import of the tests, has a path with the prefix.
func (p *pkg) dependsOn(prefix string) bool {
	return slices.ContainsFunc(slices.Concat(p.Deps, p.TestImports, p.XTestImports), func(path string) bool {
		return strings.HasPrefix(path, prefix)
	})
}

func (p *pkg) usesHarness() bool { return p.dependsOn(modulePrefix + "test/internal/harness") }

// slowUnderRace reports whether the race detector adds minutes to the build or to the tests.
func (p *pkg) slowUnderRace() bool {
	return p.ImportPath == modulePrefix+"test/sim" || p.ImportPath == modulePrefix+"cmd/cfs/internal/admincmd" ||
		slices.ContainsFunc(slowModules, p.dependsOn)
}

// needsRaceDetector reports whether the tests run concurrent product code in their own process.
// Commands and the packages under test drive other processes, unless they use the simulator.
func (p *pkg) needsRaceDetector() bool {
	if p.Name == "main" || strings.HasPrefix(p.ImportPath, modulePrefix+"test/") {
		return p.Name != "main" && p.dependsOn(modulePrefix+"internal/sim/simhost")
	}
	return p.concurrent
}
