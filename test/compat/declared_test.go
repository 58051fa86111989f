package compat

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// declaredLists holds the lists whose items one file of the repository declares. Other tests keep
// the files in docs equal to the code.
var declaredLists = []struct {
	list, source string
	items        func(t *testing.T, source string) []string
}{
	{"testdata/routes.txt", "docs/openapi.json", listRoutes},
	{"testdata/chart.txt", "packaging/helm/claudefs/values.schema.json", listChartValues},
	{"testdata/targets.txt", "Makefile", listMatches(`(?m)^([a-z][\w-]*):(?:[^=]|$)`, "$1: target")},
	{"testdata/checks.txt", "docs/reference/health.md", listMatches(`(?m)^### (.*)`, "$1: check")},
	{"testdata/allmetrics.txt", "docs/reference/metrics.md",
		listMatches("(?m)^\\| `(claudefs_\\w+)(?:{(.*?)})?` \\| (\\w+)", "$1{$2}: $3")},
}

func TestGoldenDeclarations(t *testing.T) {
	for _, l := range declaredLists {
		source, err := os.ReadFile(filepath.Join("../..", l.source))
		must(t, err)
		checkKept(t, l.list, l.items(t, string(source)), *update)
	}
}

// checkKept is like CheckList, but ignores new items unless update is set.
func checkKept(t testing.TB, path string, items []string, update bool) {
	t.Helper()
	listed := map[string]bool{}
	for _, line := range ReadList(t, path) {
		name, _, _ := strings.Cut(line, ": ")
		listed[name] = true
	}
	CheckList(t, path, slices.DeleteFunc(items, func(item string) bool {
		name, _, _ := strings.Cut(item, ": ")
		return !update && !listed[name]
	}), update)
}

// listMatches returns a function that expands the template for each match of the pattern.
func listMatches(pattern, template string) func(*testing.T, string) []string {
	return func(_ *testing.T, source string) (items []string) {
		re := regexp.MustCompile(pattern)
		for _, match := range re.FindAllStringSubmatchIndex(source, -1) {
			items = append(items, string(re.ExpandString(nil, template, source, match)))
		}
		return items
	}
}
