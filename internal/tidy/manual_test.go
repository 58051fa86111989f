package tidy

import (
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	linkPattern    = regexp.MustCompile(`\]\(([^):#]*)(?:#([^)]*))?\)`)
	headingPattern = regexp.MustCompile(`(?m)^#+ (.*)`)
	notInAnchor    = regexp.MustCompile(`[^\w -]`)
)

func TestLinks(t *testing.T) { checkLinks(t, os.DirFS(root)) }

func TestPackagedLinks(t *testing.T) {
	dir := t.TempDir()
	if out, err := exec.Command(filepath.Join(root, "packaging/manual.sh"), dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	checkLinks(t, os.DirFS(dir))
}

// TestUserPagesDescribeThePresent keeps test names and release history out of the manual.
func TestUserPagesDescribeThePresent(t *testing.T) {
	history := regexp.MustCompile(`\bTest[A-Z]\w+|(?i:feature\s+level|first\s+release)|641886e|2f415c6`)
	for name, text := range readPages(t, os.DirFS(root)) {
		exempt := strings.HasPrefix(name, "docs/dev/") || slices.Contains([]string{"CHANGELOG.md", "CONTRIBUTING.md", "docs/operate/upgrade.md", metricsPage}, name)
		if found := history.FindString(text); found != "" && !exempt {
			t.Errorf("%s mentions %q, which belongs in docs/dev, the changelog or the page on upgrades", name, found)
		}
	}
}

// readPages returns the text of the Markdown pages, by path.
func readPages(t *testing.T, fsys fs.FS) map[string]string {
	t.Helper()
	pages := map[string]string{}
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "docs/*/*/*.md"} {
		names, err := fs.Glob(fsys, pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			text, err := fs.ReadFile(fsys, name)
			if err != nil {
				t.Fatal(err)
			}
			pages[name] = string(text)
		}
	}
	if pages["README.md"] == "" || pages[metricsPage] == "" {
		t.Fatal("the README or the manual is missing")
	}
	return pages
}

// checkLinks checks that the file and the heading of every relative link exist.
func checkLinks(t *testing.T, fsys fs.FS) {
	pages := readPages(t, fsys)
	for name, text := range pages {
		for _, link := range linkPattern.FindAllStringSubmatch(text, -1) {
			target, anchor := name, link[2]
			if link[1] != "" {
				target = path.Join(path.Dir(name), link[1])
			}
			if _, err := fs.Stat(fsys, target); err != nil {
				t.Errorf("%s links to %s, which does not exist", name, target)
			} else if page, ok := pages[target]; ok && anchor != "" && !hasAnchor(page, anchor) {
				t.Errorf("%s links to %s, which has no heading #%s", name, target, anchor)
			}
		}
	}
}

func hasAnchor(page, anchor string) bool {
	return slices.ContainsFunc(headingPattern.FindAllStringSubmatch(page, -1), func(heading []string) bool {
		return strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(heading[1]), ""), " ", "-") == anchor
	})
}
