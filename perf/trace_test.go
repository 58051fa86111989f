package perf

import (
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/bpf"
	"github.com/claudefs/claudefs/internal/latency"
)

func TestProcessName(t *testing.T) {
	for want, cmdline := range map[string]string{
		"cfs server 2":   "/usr/bin/cfs server --listen :9400 --node-id 2",
		"cfs server 3":   "cfs server --node-id=3",
		"cfs-storaged 4": "cfs-storaged --node-id 4",
		"cfs mount /mnt": "cfs mount /mnt --token secret",
		"cfs admin":      "cfs admin --token secret",
		"cfs server":     "cfs server --node-id",
		"cfs":            "cfs",
	} {
		if got := processName(9, []byte(strings.ReplaceAll(cmdline, " ", "\x00")+"\x00")); got != want {
			t.Errorf("%s is called %q", want, got)
		}
	}
	if got := processName(9, nil); got != "process 9" {
		t.Errorf("a process that ends is called %q", got)
	}
}

func TestActivityTables(t *testing.T) {
	histogram := func(each time.Duration, n int) *latency.Histogram {
		h := new(latency.Histogram)
		h.Record(each, n)
		return h
	}
	a := Activity{Seconds: 2, Processes: []ProcessActivity{{PID: 7, Name: "cfs mount /mnt", CPU: 0.5}}}
	a.add(&bpf.Snapshot{Latencies: map[bpf.Key]*latency.Histogram{
		{Series: bpf.Fuse, PID: 7, Op: "read", Object: "0:41"}:              histogram(time.Millisecond, 100),
		{Series: bpf.Fuse, PID: 7, Op: "read", Object: "0:99"}:              histogram(63, 2),
		{Series: bpf.RunQueue, PID: 7}:                                      histogram(20*time.Millisecond, 10),
		{Series: bpf.OffCPU, PID: 7, Op: bpf.DiskSleep}:                     histogram(2*time.Millisecond, 60),
		{Series: bpf.OffCPU, PID: 7, Op: "sleep"}:                           histogram(time.Second, 9),
		{Series: bpf.Block, Op: "write", Object: "vda", SizeBytes: 4 << 10}: histogram(0, 4),
	}}, map[string]string{"0:41": "/mnt"})
	processes, latencies := a.Tables()
	for _, c := range []struct {
		table [][]string
		want  string
	}{
		{processes, `PID|PROCESS|CPU %|QUEUED %|DISK %
7|cfs mount /mnt|50|10|6`},
		{latencies, `WHAT|PID|OPERATION|SIZE|PER S|P50|P99|LONGEST|UNDERWAY|WHERE
run queue|7|||5|20.2ms|20.2ms|20.2ms|0.10|
off cpu|7|disk||30|2.02ms|2.02ms|2.02ms|0.06|
fuse|7|read||50|1.01ms|1.01ms|1.01ms|0.05|/mnt
fuse|7|read||1|63ns|63ns|63ns|0.00|0:99
block|-|write|4KiB|2|-|-|-|0.00|vda`},
	} {
		var lines []string
		for _, row := range c.table {
			lines = append(lines, strings.Join(row, "|"))
		}
		if got := strings.Join(lines, "\n"); got != c.want {
			t.Errorf("the table is\n%s\nwant\n%s", got, c.want)
		}
	}
}
