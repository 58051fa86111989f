// Package tidy is the repository's own rules, as a test.
//
// The rules are those of the import table and of docs/dev/STYLE.md that a
// machine can check. Load parses the tree, Check applies every rule to it, and
// the package's test fails with one line for each Violation: where, which rule,
// and why the rule is there.
//
//	imports.go    which package may import which, and which outside modules
//	style.go      documentation, sizes, formatting
//	width.go      the width of comments in files added after the first release
//	headers.go    effects in the headers of if and switch statements
//	restrict.go   what only some packages may do: unsafe, flags, exits, clocks
//	globals.go    package-level variables
//
// A rule is a function over a Package, whose files are parsed and, within this
// module, resolved; nothing outside the module is looked at, which keeps the
// whole run under a second or two. Generated code is held to the formatting rule
// alone, and tests to the formatting, width and header rules.
//
// A rule that hurts a natural shape is a reason to look for a better seam, or to
// change the rule here in a commit that says why.
package tidy
