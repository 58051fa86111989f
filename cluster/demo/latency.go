package demo

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/bpf"
)

// traced runs work under eBPF probes, and returns the lines of a latency breakdown. If the kernel
// refuses the probes, the work still runs and the lines say why. The error is that of work.
func (d *demo) traced(work func() error) ([]string, error) {
	var servers []int
	for n := range d.cl.Nodes() {
		servers = append(servers, d.cl.PID(n+1))
	}
	tracer, err := bpf.Open(bpf.Config{
		PIDs:   append(slices.Clone(servers), d.mount.Process.PID),
		Series: []bpf.Series{bpf.Fuse, bpf.Uring, bpf.Block, bpf.RunQueue},
	})
	if err != nil {
		return []string{fmt.Sprintf("no latency breakdown, because eBPF is unavailable: %v", err)}, work()
	}
	defer tracer.Close()
	if err := work(); err != nil {
		return nil, err
	}
	snapshot, err := tracer.Snapshot()
	if err != nil {
		return []string{fmt.Sprintf("no latency breakdown: %v", err)}, nil
	}
	return breakdown(snapshot, servers, tracer.Missing()), nil
}

// breakdown formats the latency of each layer that a cold read passes through.
func breakdown(s *bpf.Snapshot, servers []int, missing []bpf.Missing) []string {
	rows := [][]string{{"LAYER", "COUNT", "MEDIAN", "P99"}}
	for _, layer := range []struct {
		name   string
		series bpf.Series
		op     string // a prefix
		server bool
	}{
		{"FUSE READ, kernel to reply", bpf.Fuse, "read", false},
		{"io_uring read in a server", bpf.Uring, "read", true},
		{"block device read", bpf.Block, "read", false},
		{"wait for a CPU", bpf.RunQueue, "", false},
	} {
		h := s.Merged(func(k bpf.Key) bool {
			op := strings.ToLower(k.Op)
			return k.Series == layer.series && strings.HasPrefix(op, layer.op) && !strings.HasPrefix(op, "readdir") &&
				(!layer.server || slices.Contains(servers, k.PID))
		})
		row := []string{layer.name, count(h.Count()), "-", "-"}
		if h.Count() > 0 {
			row[2], row[3] = h.Quantile(0.5).Round(time.Microsecond).String(), h.Quantile(0.99).Round(time.Microsecond).String()
		}
		rows = append(rows, row)
	}
	lines := []string{"latency of the first pass, measured with eBPF:"}
	lines = append(lines, strings.Split(strings.TrimRight(indent(table(rows)), "\n"), "\n")...)
	for _, m := range missing {
		lines = append(lines, fmt.Sprintf("  not measured: %v", m.Err))
	}
	return lines
}
