package main

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/perf"
)

func TestDatasetBench(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	program, dir := clusterBench(t)
	var rep perf.Report
	out := mustRun(t, "bench", "dataset", "--cfs", program, "--dir", dir, "--tls", "on", "--files", "50", "--file", "32MiB", "--rounds", "1", "--json")
	if err := json.Unmarshal([]byte(out), &rep); err != nil {
		t.Fatal(err)
	}
	var rows []string
	for _, row := range rep.Rows {
		l := row.Labels
		rows = append(rows, strings.TrimSpace(strings.Join([]string{l["job"], l["op"], l["state"], l["on"]}, " ")))
		positive := []perf.Metric{perf.IOPS, "app_cpu_us_per_op"}
		if l["op"] == "read" {
			positive = []perf.Metric{perf.BytesPerSecond, "app_core_s_per_gb"}
		}
		switch {
		case l["state"] == "kept" || l["state"] == "passthrough":
		case l["op"] == "read":
			positive = append(positive, perf.CorePerGB, perf.ServerCorePerGB, perf.Requests, perf.FuseRequests)
		default:
			positive = append(positive, perf.CPUPerOp, perf.ServerCPU, "queries_per_op", perf.FuseRequests)
		}
		for _, m := range positive {
			if !(row.Median[m] > 0) {
				t.Errorf("%s has no %s: %v", l, m, row.Median)
			}
		}
	}
	want := []string{
		"images epoch cold live", "images epoch kept live", "images epoch cold snapshot", "images epoch kept snapshot",
		"samples epoch cold live", "samples epoch kept live", "samples epoch cold snapshot", "samples epoch kept snapshot",
		"read cold default", "read cold stream", "read cold cache", "read passthrough cache", "samples remove fresh",
	}
	if !slices.Equal(rows, want) {
		t.Errorf("got rows %q, want %q", rows, want)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
