package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/perf"
)

// testPatience bounds every command; a test that reaches it has failed.
const testPatience = 60 * time.Second

// run runs the command and returns its exit status and output.
func run(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	bin := testkit.Build(t, "cfs-perf")
	ctx, cancel := context.WithTimeout(t.Context(), testPatience)
	defer cancel()
	cmd := exec.CommandContext(ctx, bin, args...)
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) || ctx.Err() != nil {
		t.Fatalf("%v: %v\n%s", args, err, errOut.String())
	}
	return cmd.ProcessState.ExitCode(), out.String(), errOut.String()
}

// mustRun is run for a command that succeeds; it returns its standard output.
func mustRun(t *testing.T, args ...string) string {
	t.Helper()
	code, stdout, stderr := run(t, args...)
	if code != 0 {
		t.Fatalf("%v: exit %d: %s", args, code, stderr)
	}
	return stdout
}

func TestUsage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "data")
	for _, c := range []struct{ args, want string }{
		{"", "missing command: one of bench, completion, fio, flame, gate, peers, tables, trace"},
		{"bench", "missing command: one of ceiling, clean, dataset, ec, file, fuse, index, io, log, meta, nfs, open, raft, replication, s3, smb, wire"},
		{"bench io", `missing --device`},
		{"bench io --device PATH --engine libaio", "--engine: unknown engine \"libaio\": want any of native"},
		{"bench io --device PATH --bs 5", "--bs: invalid size 5"},
		{"bench io --device PATH --bs big", "invalid size"},
		{"bench io --device PATH --rw trim", "--rw: invalid value \"trim\""},
		{"bench io --device PATH --depth 0", "--depth"},
		{"bench io --device PATH --rounds 0", "--rounds"},
		{"bench io --device PATH --format xml", "--format"},
		{"bench io --device PATH --json --format benchfmt", "--json"},
		{"bench io --device PATH --profile heat", "--profile: invalid profile \"heat\""},
		{"bench log --device PATH --depth 0", "--depth"},
		{"bench open --device PATH --records 0", "--records"},
		{"bench ceiling --shape trim", "--shape: unknown workload \"trim\": want any of write, read"},
		{"bench ceiling --engine nfs", "--engine: unknown engine \"nfs\""},
		{"bench ceiling --file 1MiB", "--file: invalid size"},
		{"bench ceiling --runtime 0s", "--runtime"},
		{"bench dataset --shape trim", "--shape: unknown workload \"trim\": want any of images"},
		{"bench dataset --files 0", "--files"},
		{"bench clean --live 2", "--live"},
		{"bench ec --working-set 1MiB", "--working-set"},
		{"bench wire --depth 0", "--depth"},
		{"bench wire --op shout", "--op"},
		{"bench file --shape up", "--shape: unknown workload \"up\": want any of overwrite"},
		{"bench file --mount PATH --shape slow", "--shape: slow injects failures"},
		{"bench file --mount PATH --shape overwrite", "requires --server"},
		{"bench file --file 1MiB", "--file"},
		{"bench file --runtime 0s", "--runtime"},
		{"bench file --settle -1s", "--settle"},
		{"bench file --rounds 0", "--rounds"},
		{"fio --device PATH --rounds -1", "--rounds"},
		{"fio", "--dir, --device: exactly one is required"},
		{"fio mine.fio --device PATH --beside /tmp", "--beside"},
		{"peers", "at least one directory"},
		{"peers /", "want DIR or NAME=DIR"},
		{"peers /mnt/a /srv/a", "a: duplicate name"},
		{"peers a=/tmp --files 0", "--files"},
		{"flame", `missing --output`},
		{"flame -o x.png", "-o: invalid file name \"x.png\""},
		{"flame -o x.svg --duration 0s", "--duration"},
		{"flame -o x.svg --pid 1 --cluster", "[cluster pid]"},
		{"trace --interval 0s", "--interval"},
		{"trace --count -1", "--count"},
		{"trace --pid x", "--pid"},
		{"gate --bench count", "--bench: no target file uses the benchmark \"count\""},
		{"gate --profile nightly", "--profile: unknown profile \"nightly\": want one of ci, i4i, scale, soak"},
	} {
		code, stdout, stderr := run(t, strings.Fields(strings.ReplaceAll(c.args, "PATH", path))...)
		if code != 2 || stdout != "" || !strings.Contains(stderr, c.want) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%q: exit %d, stdout %q, stderr %q", c.args, code, stdout, stderr)
		}
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			t.Fatalf("%q made the file", c.args)
		}
	}
}

func TestFailures(t *testing.T) {
	testkit.NeedIOURing(t)
	dir := t.TempDir()
	path := filepath.Join(dir, "data")
	if err := os.WriteFile(path, make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ args, want string }{
		{"bench io --engine pread --rw write --device PATH", "would destroy its contents: add --force"},
		{"bench log --device PATH", "--force"},
		{"fio --device PATH", "--force"},
		{"fio DIR/none.fio --dir DIR", "none.fio"},
		{"bench io --engine pread --device DIR/none/data", "no such file"},
		{"gate --targets DIR", "no *.json files"},
		{"gate --report DIR/none/x.html", "write DIR/none/x.html"},
		{"gate --baseline DIR/none", "--baseline"},
		{"gate --baseline PATH", "read a baseline"},
	} {
		args := strings.NewReplacer("PATH", path, "DIR", dir).Replace(c.args)
		if code, _, stderr := run(t, strings.Fields(args)...); code != 1 || !strings.Contains(stderr, strings.ReplaceAll(c.want, "DIR", dir)) {
			t.Errorf("%q: exit %d, %q", c.args, code, stderr)
		}
	}
	code, _, stderr := run(t, "bench", "io", "--engine", "iouring-go", "--device", path)
	if code != 1 || !strings.Contains(stderr, "-tags iouringgo -ldflags=-checklinkname=0") {
		t.Errorf("an engine that is not built in: exit %d, %q", code, stderr)
	}
}

func TestBenchIOOutput(t *testing.T) {
	testkit.NeedIOURing(t)
	dir := t.TempDir()
	args := []string{"bench", "io", "--device", filepath.Join(dir, "data"), "--size", "1MiB", "--engine", "native,pread", "--depth", "1,2", "--runtime", "10ms", "--rounds", "2"}
	table := mustRun(t, append(args, "--profile", "cpu", "--profile-dir", dir)...)
	lines := strings.Split(table, "\n")
	if !strings.HasPrefix(lines[0], "rw ") || !strings.Contains(lines[0], "IOPS") || len(lines) < 5 || !strings.Contains(lines[1], "native") || !strings.Contains(lines[4], "pread") {
		t.Errorf("table:\n%s", table)
	}
	if st, err := os.Stat(filepath.Join(dir, "cpu.pprof")); err != nil || st.Size() == 0 {
		t.Errorf("the profile: %v", err)
	}
	var rep perf.Report
	if err := json.Unmarshal([]byte(mustRun(t, append(args, "--json")...)), &rep); err != nil || len(rep.Rows) != 4 || len(rep.Rows[0].Rounds) != 2 {
		t.Errorf("%+v, %v", rep, err)
	}
	text := mustRun(t, append(args, "--format", "benchfmt")...)
	if strings.Count(text, "\nBenchmarkIO/") != 8 || !strings.Contains(text, "\nUnit op/s better=higher\n") {
		t.Errorf("benchfmt:\n%s", text)
	}
	if names, err := os.ReadDir(dir); err != nil || len(names) != 1 {
		t.Errorf("left behind: %v, %v", names, err)
	}
}

func TestUncleanOpen(t *testing.T) {
	testkit.NeedIOURing(t)
	text := mustRun(t, "bench", "open", "--device", filepath.Join(t.TempDir(), "data"), "--records", "1000", "--segment-size", "1MiB", "--unclean", "--rounds", "1", "--json")
	var rep perf.Report
	if err := json.Unmarshal([]byte(text), &rep); err != nil {
		t.Fatal(err)
	}
	if len(rep.Rows) != 2 || rep.Rows[0].Labels["state"] != "killed" || rep.Rows[0].Median[perf.Records] < 1000 {
		t.Errorf("%s", text)
	}
}

// clusterBench builds cfs, and makes a directory on a disk.
func clusterBench(t *testing.T) (program, dir string) {
	t.Helper()
	testkit.NeedIOURing(t)
	testkit.NeedFUSE(t)
	dir, err := os.MkdirTemp("/var/tmp", "cfs-perf-test-")
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return testkit.Build(t, "cfs"), dir
}

// Both start servers, and leave nothing of them.
func TestRaftAndFuseBenches(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	program, dir := clusterBench(t)
	for bench, want := range map[string]struct {
		op    string
		layer string // that has a part in it; "" where one alone is at work
	}{"raft": {perf.ShapeCommit, "raft: replicate and sync"}, "fuse": {"create", ""}} {
		var rep perf.Report
		text := mustRun(t, "bench", bench, "--cfs", program, "--dir", dir, "--rounds", "1", "--runtime", "20ms", "--json")
		if err := json.Unmarshal([]byte(text), &rep); err != nil {
			t.Fatal(err)
		}
		found := 0
		for _, row := range rep.Rows {
			if row.Labels["op"] != want.op {
				continue
			}
			found++
			if !(row.Median[perf.IOPS] > 0) || want.layer != "" && !(row.Layers[perf.LayerTime][want.layer] > 0) {
				t.Errorf("%s: %s: %+v", bench, row.Labels, row)
			}
		}
		if found < 2 {
			t.Errorf("%s: %d rows of %s; %v", bench, found, want.op, rep.Notes)
		}
		if names, err := os.ReadDir(dir); err != nil || len(names) != 0 {
			t.Errorf("%s left behind: %v, %v", bench, names, err)
		}
	}
}

// A bench that is told to end while its cluster runs leaves no cluster, mount or file.
func TestInterruptedFileBench(t *testing.T) {
	testkit.Long(t)
	program, dir := clusterBench(t)
	testkit.NeedPrograms(t, "fio")
	cmd := exec.Command(testkit.Build(t, "cfs-perf"), "bench", "file", "--cfs", program, "--dir", dir, "--file", "8MiB", "--device-size", "256MiB",
		"--shape", "syncwrite", "--rounds", "1000", "--runtime", "100ms")
	var said bytes.Buffer
	cmd.Stderr = &said
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(testPatience); !measuring(t, dir); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			cmd.Process.Kill()
			t.Fatalf("it does not begin: %s", said.String())
		}
	}
	for range 2 { // as timeout(1) does
		cmd.Process.Signal(syscall.SIGTERM)
		time.Sleep(20 * time.Millisecond)
	}
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 1 || !strings.Contains(said.String(), "cfs-perf bench file") {
		t.Errorf("%v: %s", err, said.String())
	}
	if names, err := os.ReadDir(dir); err != nil || len(names) != 0 {
		t.Errorf("left behind: %v, %v", names, err)
	}
	if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil || bytes.Contains(mounts, []byte(dir)) {
		t.Errorf("still mounted: %v\n%s", err, mounts)
	}
	lines, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range lines {
		if text, err := os.ReadFile(path); err == nil && bytes.Contains(text, []byte(dir)) {
			t.Errorf("still running: %s: %q", path, text)
		}
	}
}

// measuring reports that a bench has made its file in the mount of a cluster below dir.
func measuring(t *testing.T, dir string) bool {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(dir, "cfs-perf-*", "cluster", "mnt", "cfs-perf-*", "synced"))
	if err != nil {
		t.Fatal(err)
	}
	return len(found) > 0
}

// gateTargets has one target that is met and one that cannot be.
const gateTargets = `{
  "bench": "io", "size": "1MiB",
  "params": {"engines": ["native"], "rw": "randread", "bs": "4KiB", "depth": [2], "runtime": "10ms", "rounds": 1},
  "targets": [
    {"name": "easy", "headline": "metadata", "what": "w", "metric": "iops", "of": {"engine": "native"}, "op": ">=", "value": 1, "unit": "/s", "kind": "hard"},
    {"name": "vain", "what": "w", "metric": "iops", "of": {"engine": "native"}, "op": ">=", "value": 1e12, "unit": "/s", "kind": "KIND"}
  ]
}`

func TestGate(t *testing.T) {
	testkit.NeedIOURing(t)
	for kind, want := range map[string]int{perf.KindHard: 1, perf.KindReport: 0} {
		targets, dir := t.TempDir(), t.TempDir()
		if err := os.WriteFile(filepath.Join(targets, "io.json"), []byte(strings.Replace(gateTargets, "KIND", kind, 1)), 0o600); err != nil {
			t.Fatal(err)
		}
		out, before := filepath.Join(targets, "out"), filepath.Join(targets, "before")
		if err := os.WriteFile(before, []byte(`{"verdicts": [{"name": "easy", "samples": [1, 2]}]}`), 0o600); err != nil {
			t.Fatal(err)
		}
		code, stdout, stderr := run(t, "gate", "--targets", targets, "--dir", dir, "--out", out, "--report", out+".html", "--baseline", before)
		if code != want {
			t.Errorf("%s: exit %d, %s", kind, code, stderr)
		}
		lines := strings.Split(strings.TrimSpace(stdout+stderr), "\n")
		last := map[string]string{perf.KindHard: "FAILED: floors missed: vain (", perf.KindReport: "passed: targets missed: vain"}[kind]
		if !strings.Contains(lines[len(lines)-1], last) || !strings.Contains(stdout, " missed: vain (") {
			t.Errorf("%s: want the last line %q:\n%s%s", kind, last, stdout, stderr)
		}
		if strings.Contains(stdout, "MISSED") != (want == 1) || !strings.Contains(stdout, "easy") {
			t.Errorf("%s:\n%s", kind, stdout)
		}
		if !strings.HasPrefix(stdout, "metadata p99 under 50 ms: met (easy ") {
			t.Errorf("%s: the report does not begin with the deployment targets:\n%s", kind, stdout)
		}
		var rep perf.GateReport
		text, err := os.ReadFile(out)
		if err == nil {
			err = json.Unmarshal(text, &rep)
		}
		if err != nil || len(rep.Verdicts) != 2 || len(rep.Verdicts[1].Attempts) != map[string]int{perf.KindHard: 3, perf.KindReport: 1}[kind] {
			t.Errorf("%s: %v, %s", kind, err, text)
		}
		if page, err := os.ReadFile(out + ".html"); err != nil || !bytes.Contains(page, []byte("easy")) {
			t.Errorf("%s: the page: %v, %s", kind, err, page)
		}
		if names, err := os.ReadDir(dir); err != nil || len(names) != 0 {
			t.Errorf("left behind: %v, %v", names, err)
		}
	}
}

func TestGateThatMeasuresNothingLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	out := filepath.Join(dir, "out")
	code, _, stderr := run(t, "gate", "--out", out, "--report", filepath.Join(dir, "missing", "page"))
	if code != 1 || !strings.Contains(stderr, "missing/page") {
		t.Errorf("exit %d, %q", code, stderr)
	}
	if names, err := os.ReadDir(dir); err != nil || len(names) != 0 {
		t.Errorf("left behind: %v, %v", names, err)
	}
}

func TestBadTargetsNameFileAndField(t *testing.T) {
	targets := t.TempDir()
	if err := os.WriteFile(filepath.Join(targets, "io.json"), []byte(gateTargets), 0o600); err != nil {
		t.Fatal(err)
	}
	code, _, stderr := run(t, "gate", "--targets", targets)
	if code != 1 || !strings.Contains(stderr, "io.json") || !strings.Contains(stderr, "targets[1].kind") {
		t.Errorf("exit %d, %q", code, stderr)
	}
}
