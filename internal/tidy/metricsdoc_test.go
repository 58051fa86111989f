package tidy

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite "+metricsPage+", and remove unused lines from headers.txt")

const (
	metricsPage = "docs/reference/metrics.md"
	// metricsMarker ends the part of the page that is written by hand.
	metricsMarker = "<!-- The rest is generated: go test ./internal/tidy -run MetricsReference -update -->\n"
)

// metricSections assigns each package that defines metrics to the first section that matches it.
var metricSections = []struct{ title, dirs string }{
	{"Cluster health", "node/internal/health"},
	{"Servers", "node"},
	{"Servers: metadata and volumes", "raftmeta"},
	{"Servers: devices", "store"},
	{"Mounts", "fuse"},
	{"Mounts and gateways", "client"},
	{"NFS gateways", "gateway/nfs"},
	{"S3 gateways", "gateway/s3"},
	{"Conduit", "replication/conduit"},
	{"Replication", "replication"},
	{"Management server", "mgmt"},
	{"Kubernetes driver", "cmd/cfs-csi"},
	{"Processes and connections", "wire|internal/scrape"},
}

func TestMetricsReference(t *testing.T) {
	tree, err := loadModule()
	if err != nil {
		t.Fatal(err)
	}
	sections := make([][]string, len(metricSections))
	described := map[string]string{}
	for _, dir := range slices.Sorted(maps.Keys(tree)) {
		metrics, err := scanMetrics(tree[dir])
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(metricSections, func(s struct{ title, dirs string }) bool {
			return regexp.MustCompile("^(" + s.dirs + ")/").MatchString(dir + "/")
		})
		if i < 0 && len(metrics) > 0 {
			t.Fatalf("%s defines metrics: add it to metricSections", dir)
		}
		for _, m := range metrics {
			labels := "{" + strings.Join(slices.Sorted(slices.Values(m.labels)), ",") + "}"
			described[m.name] = m.kind + " " + labels
			sections[i] = append(sections[i], fmt.Sprintf("| `%s` | %s | %s |\n", strings.TrimSuffix(m.name+labels, "{}"), m.kind, m.help))
		}
	}
	checkAgainstScrapes(t, described)

	page := readText(t, metricsPage)
	want, _, _ := strings.Cut(page, metricsMarker)
	want += metricsMarker
	for i, rows := range sections {
		slices.Sort(rows)
		want += "\n## " + metricSections[i].title + "\n\n| metric | type | meaning |\n|---|---|---|\n" + strings.Join(slices.Compact(rows), "")
	}
	if *update {
		if err := os.WriteFile(filepath.Join(root, metricsPage), []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if page != want {
		t.Errorf("%s is out of date: run go test ./internal/tidy -run MetricsReference -update", metricsPage)
	}
}

// checkAgainstScrapes compares the scanner's results with what running processes have exported.
func checkAgainstScrapes(t *testing.T, described map[string]string) {
	scraped := regexp.MustCompile(`(claudefs_\w+): (.*)`).FindAllStringSubmatch(readText(t, "test/compat/testdata/metrics.txt"), -1)
	if len(scraped) == 0 {
		t.Error("found no recorded metrics")
	}
	for _, m := range scraped {
		if described[m[1]] != m[2] {
			t.Errorf("%s is exported as %q, but the source says %q", m[1], m[2], described[m[1]])
		}
	}
}

// readText returns a file of the repository.
func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
