package admincmd

import (
	"cmp"
	"fmt"
	"io"
	"iter"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// clearScreen moves the cursor to the top left corner and erases the terminal.
const clearScreen = "\x1b[H\x1b[2J"

// topCommand returns "cfs admin top".
func (f *adminFlags) topCommand() *cobra.Command {
	var interval time.Duration
	var rounds int
	var by, order string
	cmd := f.command("top", "show operation rates and latencies, and the busiest directories", 0, func(r *adminRun) error {
		if interval <= 0 {
			return cli.Usage("--interval", "want a positive duration")
		}
		if rounds < 0 {
			return cli.Usage("--count", "must not be negative")
		}
		if by != "" {
			return topBy(r, by, order, interval, rounds)
		}
		if order != "" {
			return cli.Usage("--sort", "needs --by")
		}
		return r.showSamples(rounds, r.Top(r.ctx, interval), printTop)
	})
	cmd.Flags().DurationVar(&interval, "interval", 2*time.Second, "length of each sample")
	cmd.Flags().IntVar(&rounds, "count", 0, "number of samples (default: until interrupted on a terminal, otherwise 1)")
	cmd.Flags().StringVar(&by, "by", "", "show the rates of each client, user or job instead")
	cmd.Flags().StringVar(&order, "sort", "", "with --by, the rate to sort by: ops (default), read, write or, for jobs, waiting")
	return cmd
}

// showSamples prints a number of samples. On a terminal, each replaces the previous one.
func (r *adminRun) showSamples[T any](rounds int, samples iter.Seq2[T, error], plain func(io.Writer, T) error) error {
	refresh := !r.JSON && cli.Terminal(r.Stdout) != nil
	if rounds == 0 && !refresh {
		rounds = 1
	}
	shown := 0
	for sample, err := range samples {
		switch {
		case err != nil && refresh && r.ctx.Err() != nil:
			return nil // An interrupt is the normal way to quit.
		case err != nil:
			return err
		case refresh:
			fmt.Fprint(r.Stdout, clearScreen)
		}
		if err := r.Print(sample, func(w io.Writer) error { return plain(w, sample) }); err != nil {
			return err
		}
		shown++
		if shown == rounds {
			break
		}
	}
	return nil
}

func printTop(w io.Writer, load *admin.Load) error {
	leader := "none"
	if load.Leader != 0 {
		leader = fmt.Sprintf("node %d", load.Leader)
	}
	fmt.Fprintf(w, "%.1f s, leader: %s\n", load.Seconds, leader)
	if err := printNodeErrors(w, load.Failed); err != nil {
		return err
	}
	ops := map[bool][]admin.OpStats{}
	for _, o := range load.Ops {
		ops[o.Background] = append(ops[o.Background], o)
	}
	if err := cmp.Or(printOpStats(w, "OPERATION", ops[false]), printOpStats(w, "BACKGROUND", ops[true])); err != nil {
		return err
	}
	if err := printOpStats(w, "STAGE", load.Stages); err != nil || len(load.Dirs) == 0 {
		return err
	}
	fmt.Fprintln(w)
	t := cli.NewTable(w, "DIRECTORY", "OPS/MIN", "PATH")
	for _, d := range load.Dirs {
		t.Row(uint64(d.Ino), d.Ops, cmp.Or(d.Path, "-"))
	}
	return t.Flush()
}

func printOpStats(w io.Writer, title string, ops []admin.OpStats) error {
	if len(ops) == 0 {
		return nil
	}
	fmt.Fprintln(w)
	t := cli.NewTable(w, title, "PER SECOND", "MEAN", "P50", "P99")
	for _, o := range ops {
		t.Row(o.Name, fmt.Sprintf("%.1f", o.PerSecond), shortTime(o.MeanNS), shortTime(o.P50NS), shortTime(o.P99NS))
	}
	return t.Flush()
}

// shortTime formats a duration in nanoseconds with a few significant digits.
func shortTime(ns int64) string {
	d := time.Duration(ns)
	switch {
	case d.Abs() >= time.Second:
		return d.Round(10 * time.Millisecond).String()
	case d.Abs() >= time.Millisecond:
		return d.Round(10 * time.Microsecond).String()
	}
	return d.Round(100 * time.Nanosecond).String()
}
