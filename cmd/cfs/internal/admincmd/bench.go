package admincmd

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs/internal/bench"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/clientsize"
	"github.com/claudefs/claudefs/internal/sysmem"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/pki"
)

// benchCommand returns "cfs admin bench".
func (f *adminFlags) benchCommand() *cobra.Command {
	var step time.Duration
	cmd := f.command("bench", "measure the drives and the network, and name slow parts", 0, func(r *adminRun) error {
		if step < bench.MinStep || step > bench.MaxStep {
			return cli.Usage("--step", "%v is out of range: want %v to %v", units.FormatDuration(step), units.FormatDuration(bench.MinStep), units.FormatDuration(bench.MaxStep))
		}
		return r.bench(step)
	})
	cmd.Long = `Has each server read its drives, time a sync on its metadata disk, and stream to other servers.
Then writes and reads through the cluster from this machine. Prints a row for each part, marks
outliers, and names what limits the cluster.

A run takes at most two minutes and slows other work meanwhile. It writes only temporary data,
up to a tenth of the free space. The exit status is 1 if a part could not be measured.`
	cmd.Flags().DurationVar(&step, "step", bench.DefaultStep, "duration of each of the up to 10 steps")
	return cmd
}

func (r *adminRun) bench(step time.Duration) error {
	status, err := r.Status(r.ctx)
	if err != nil {
		return err
	}
	size := clientsize.For(sysmem.Total(), runtime.NumCPU()) // as for a mount, but without a cache
	config := client.Config{
		MemoryBytes: size.WriteBytes, InFlightBytes: size.InFlightBytes, Connections: size.Connections,
		ClusterID: status.ClusterID, Name: pki.ThisMachine() + ":bench",
		TLS: r.config.TLS, Network: r.config.Network, Logger: slog.New(slog.DiscardHandler),
	}
	for _, n := range status.Nodes {
		if n.Voter {
			config.Servers = append(config.Servers, n.Addr)
		}
	}
	result, err := bench.Run(r.ctx, bench.Config{
		Status: status, Client: config, Step: step,
		Progress: func(activity string) { r.Progress.Show("%s", activity) },
	})
	if err != nil {
		return err
	}
	if err := r.Print(result, func(w io.Writer) error { return printBench(w, result) }); err != nil {
		return err
	}
	for _, row := range result.Rows {
		if row.Error != "" {
			return cfs.Errorf("", cfs.Unavailable, "some parts could not be measured")
		}
	}
	return nil
}

func printBench(w io.Writer, result *bench.Result) error {
	t := cli.NewTable(w, "PART", "RESULT", "VERDICT", "DETAIL")
	for _, row := range result.Rows {
		figure, detail := units.Format(row.BytesPerSecond)+"/s", row.Detail
		if row.Kind == bench.Sync {
			figure = fmt.Sprintf("%.2f ms/sync", float64(row.LatencyNS)/1e6)
		}
		switch {
		case row.Error != "":
			t.Row(row.Name, "-", "FAILED", row.Error)
		case row.Empty:
			t.Row(row.Name, figure, "UNKNOWN", detail+" (empty)")
		case row.Outlier:
			t.Row(row.Name, figure, "SLOW", detail)
		case row.Kind != bench.Path: // The links' rows summarize the others.
			t.Row(row.Name, figure, "-", detail)
		}
	}
	if err := t.Flush(); err != nil {
		return err
	}
	limit := "unknown"
	if result.Limit != "" {
		limit = fmt.Sprintf("%s, at about %s/s of reads for all clients together", result.Limit, units.Format(result.LimitBytesPerSecond))
	}
	none := "none"
	if n := len(result.Unjudged); n > 0 {
		none = "unknown, because " + units.Count(n, "drive") + " had no written blocks to read"
	}
	return cli.PrintLines(w, "", "outliers: "+cmp.Or(strings.Join(result.Outliers, ", "), none), "limit: "+limit)
}
