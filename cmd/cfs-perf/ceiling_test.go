package main

import (
	"encoding/json"
	"os"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/internal/rawdisk"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/perf"
)

func TestCeilingBench(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if _, err := rawdisk.FindFio(); err != nil {
		testkit.Missing(t, "%v", err)
	}
	program, dir := clusterBench(t)
	for _, c := range []struct {
		name string
		args []string
		rows []string
	}{
		{"all workloads", []string{"--rounds", "1"}, []string{
			"write ceiling", "write mount", "write sdk", "read ceiling", "read mount", "read sdk", "directread mount",
			"randread1 ceiling", "randread1 mount", "randread16 ceiling", "randread16 mount", "randread16 sdk",
			"threads16 mount", "randread64 ceiling", "randread64 mount", "syncwrite ceiling", "syncwrite mount",
		}},
		{"one read with TLS", []string{"--rounds", "2", "--tls", "on", "--shape", "directread"}, []string{"read ceiling", "directread mount"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			args := []string{"bench", "ceiling", "--cfs", program, "--dir", dir, "--file", "8MiB", "--runtime", "20ms", "--json"}
			var rep perf.Report
			if err := json.Unmarshal([]byte(mustRun(t, append(args, c.args...)...)), &rep); err != nil {
				t.Fatal(err)
			}
			var rows []string
			for _, row := range rep.Rows {
				rows = append(rows, row.Labels["op"]+" "+row.Labels["engine"])
				checkCeilingRow(t, row)
			}
			if !slices.Equal(rows, c.rows) {
				t.Errorf("got rows %q, want %q", rows, c.rows)
			}
			if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
				t.Errorf("left behind: %v, %v", left, err)
			}
		})
	}
}

func checkCeilingRow(t *testing.T, row *perf.Row) {
	t.Helper()
	op, engine := row.Labels["op"], row.Labels["engine"]
	want := []perf.Metric{perf.IOPS, perf.CPUPerOp, perf.ServerCPU}
	if slices.Contains([]string{"write", "read", "directread"}, op) {
		want = []perf.Metric{perf.BytesPerSecond, perf.CorePerGB, perf.ServerCorePerGB}
	}
	if engine != "ceiling" && op != "write" && op != "syncwrite" {
		want = append(want, perf.WirePerByte)
	}
	if engine == "mount" {
		want = append(want, perf.Requests, perf.FuseRequests)
	}
	for _, m := range want {
		if !(row.Median[m] > 0) {
			t.Errorf("%s has no %s: %v", row.Labels, m, row.Median)
		}
	}
	if engine != "ceiling" && !(row.Ratios[want[0]] > 0) {
		t.Errorf("%s has no ratio to the ceiling: %v", row.Labels, row.Ratios)
	}
	if engine == "mount" && !(row.Layers[perf.LayerTime]["fuse and client"] > 0) {
		t.Errorf("%s has no time in the mount: %v", row.Labels, row.Layers)
	}
}
