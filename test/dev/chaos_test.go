package dev

import (
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/deploy"
	"github.com/claudefs/claudefs/internal/planted"
	"github.com/claudefs/claudefs/internal/testkit"
)

var (
	plantedFlag = flag.Bool("dev.planted", false, "build servers with a planted fault, which the chaos suite must find")
	chaosRuns   = flag.Int("dev.chaos-runs", 0, "number of chaos runs of 60 s, which one of 300 s follows")
)

// chaos runs the chaos suite, and returns its report and the command's error.
func (l *lab) chaos(seconds string) (*deploy.Report, error) {
	l.t.Helper()
	out, err := l.try("test", "chaos", "--json", "--workload", "metadata-ops", "--nemesis", "partition,pause,kill", "--time-limit", seconds)
	report := new(deploy.Report)
	if json.Unmarshal([]byte(out), report) != nil {
		l.t.Fatalf("no report: %v\n%s", err, out)
	}
	return report, err
}

// TestChaosFindsPlantedFault runs servers that change files without recalling the clients' leases.
func TestChaosFindsPlantedFault(t *testing.T) {
	if !*plantedFlag {
		t.Skip(`needs -dev.planted, which the full "make acceptance" passes`)
	}
	bin := t.TempDir() // must outlive the cluster
	l := newLab(t)
	cp := exec.Command("cp", "-t", bin, l.bin+"/cfs-dev", l.bin+"/cfs-conduit", l.bin+"/cfs-s3", testkit.Build(t, "cfs", "-tags=planted"))
	if out, err := cp.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cp, err, out)
	}
	l.bin = bin
	l.up("--env", planted.Env+"="+planted.LeaseIgnored)
	report, err := l.chaos("20")
	if exitStatus(err) != 1 {
		t.Fatalf("got %v, want exit status 1", err)
	}
	result := report.Suites[slices.Index(deploy.Suites(), "chaos")]
	t.Log(result.Summary)
	wantText(t, result.Summary, "not linearizable")
	wantText(t, strings.Join(result.Artifacts, " "), "site-a-history.txt", "site-b-history.txt", ".html")
	for _, name := range result.Artifacts {
		if info, err := os.Stat(filepath.Join(l.dir, "reports", name)); err != nil || info.Size() == 0 {
			t.Errorf("%s is missing or empty: %v", name, err)
		}
	}
}

func TestChaosSoak(t *testing.T) {
	if *chaosRuns == 0 {
		t.Skip(`needs -dev.chaos-runs, which "make soak" passes`)
	}
	l := newLab(t)
	l.up()
	for _, seconds := range append(slices.Repeat([]string{"60"}, *chaosRuns), "300") {
		report, err := l.chaos(seconds)
		t.Logf("%s s with seed %d: %s", seconds, report.Seed, report.Suites[slices.Index(deploy.Suites(), "chaos")].Summary)
		if err != nil {
			kept, tempErr := os.MkdirTemp("", "claudefs-chaos-")
			must(t, tempErr)
			must(t, os.CopyFS(kept, os.DirFS(filepath.Join(l.dir, "reports"))))
			t.Fatalf("%v\nthe report and the histories are in %s", err, kept)
		}
	}
}
