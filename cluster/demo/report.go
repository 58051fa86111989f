package demo

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// speeds are the results of the workloads that run on both the cluster and the local disk.
type speeds struct {
	write, read float64 // bytes a second
	creates     float64 // files a second
}

// rates are the figures of the final report. The other steps print their own.
type rates struct {
	cluster, local speeds
	stall          time.Duration // of the slowest operation during the failover
}

// report prints the cluster's status and the rates.
func (d *demo) report(ctx context.Context) error {
	status, err := d.command(ctx, d.dir, nil, d.opt.Binary, "admin", "status", "--server", d.cl.AdminAddr(1))
	if err != nil {
		return err
	}
	d.out.text(fmt.Sprintf(`
cfs admin status
%s
Rates through %s, with %s
%s
All %d servers and the client share this machine's CPUs and disk, and the local disk has no
redundancy. "cfs-perf gate" checks performance targets.

All data verified.
`, indent(status), d.frontEnd(), d.security(), indent(table(d.rates.rows())), d.opt.Nodes))
	return nil
}

func indent(text string) string {
	return "  " + strings.ReplaceAll(strings.TrimRight(text, "\n"), "\n", "\n  ") + "\n"
}

// rows returns the table of the rates.
func (r *rates) rows() [][]string {
	files := func(rate float64) string { return count(int(rate)) + " files/s" }
	return [][]string{
		{"WORKLOAD", "CLAUDEFS", "LOCAL DISK"},
		{"write a large file and fsync", megabytes(r.cluster.write), megabytes(r.local.write)},
		{"read it cold", megabytes(r.cluster.read), megabytes(r.local.read)},
		{"create empty files, without fsync", files(r.cluster.creates), files(r.local.creates)},
		{"longest pause when the leader dies", seconds(r.stall), "-"},
	}
}
