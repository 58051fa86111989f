package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/report"
	"github.com/claudefs/claudefs/perf"
)

// traceFlags are the flags of trace.
type traceFlags struct {
	pids     []int
	interval time.Duration
	count    int
	json     bool
}

func traceCommand() *cobra.Command {
	var f traceFlags
	cmd := &cobra.Command{
		Use:   "trace",
		Short: "show live CPU usage and wait times of ClaudeFS processes",
		Long: `Uses eBPF to measure how long the ClaudeFS processes on this machine wait for the disk,
io_uring, syncs, CPUs and the network, and how long the kernel waits for a mount. Requires root.
Anything that this kernel cannot trace is listed and skipped.

CPU % is relative to one CPU. QUEUED % is the time that runnable threads waited for a CPU, and
DISK % is the time in uninterruptible sleep; both are summed over all threads. UNDERWAY is the
average number of operations in flight.`,
		Args: cobra.NoArgs,
		RunE: f.run,
	}
	fl := cmd.Flags()
	fl.IntSliceVar(&f.pids, "pid", nil, "IDs of the processes to trace (default: all cfs and cfs-storaged processes)")
	fl.DurationVar(&f.interval, "interval", time.Second, "time between reports")
	fl.IntVar(&f.count, "count", 0, "number of reports (0: until interrupted on a terminal, otherwise one)")
	fl.BoolVar(&f.json, "json", false, "print each report as JSON")
	return cmd
}

func (f *traceFlags) run(cmd *cobra.Command, _ []string) (err error) {
	if f.interval <= 0 {
		return cli.Usage("--interval", "must be positive")
	}
	if f.count < 0 {
		return cli.Usage("--count", "must not be negative")
	}
	trace, err := perf.StartTrace(f.pids)
	if err != nil {
		return err
	}
	defer func() {
		if cerr := trace.Close(); err == nil {
			err = cerr
		}
	}()
	out := cmd.OutOrStdout()
	screen := cli.Terminal(out)
	if f.json {
		screen = nil
	}
	var missing strings.Builder
	for _, line := range trace.Missing() {
		fmt.Fprintln(&missing, "not traced:", line)
	}
	if screen == nil { // a screen shows it with each round
		fmt.Fprint(cmd.ErrOrStderr(), missing.String())
		missing.Reset()
	}
	count := f.count
	if count == 0 && screen == nil {
		count = 1
	}
	tick := time.NewTicker(f.interval)
	defer tick.Stop()
	for i := 0; count == 0 || i < count; i++ {
		select {
		case <-tick.C:
		case <-cmd.Context().Done():
			return nil // that is how it ends
		}
		a, err := trace.Next()
		if err != nil {
			return err
		}
		if f.json {
			err = cli.PrintJSON(out, a)
		} else {
			err = showActivity(out, screen, a, missing.String())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// showActivity prints a round, and what is missing in it; on a screen in place of the one before, and cut
// where it ends.
func showActivity(w io.Writer, screen *os.File, a *perf.Activity, missing string) error {
	var text bytes.Buffer
	processes, latencies := a.Tables()
	if err := report.WriteTable(&text, processes); err != nil {
		return err
	}
	if len(a.Ended) > 0 {
		fmt.Fprintln(&text, "ended:", a.Ended)
	}
	if a.Lost > 0 {
		fmt.Fprintln(&text, "events dropped because the tables were full:", a.Lost)
	}
	fmt.Fprintln(&text, missing)
	if err := report.WriteTable(&text, latencies); err != nil {
		return err
	}
	fmt.Fprintln(&text)
	if screen == nil {
		_, err := w.Write(text.Bytes())
		return err
	}
	shown := text.String()
	if size, err := unix.IoctlGetWinsize(int(screen.Fd()), unix.TIOCGWINSZ); err == nil && size.Row > 0 && size.Col > 0 {
		shown = cut(shown, int(size.Row)-1, int(size.Col)-1)
	}
	_, err := fmt.Fprint(screen, "\x1b[H\x1b[2J", shown)
	return err
}

// cut is the text that has room in some rows of some columns.
func cut(text string, rows, columns int) string {
	lines := strings.SplitAfter(text, "\n")
	lines = lines[:min(len(lines), rows)]
	for i, line := range lines {
		if runes := []rune(strings.TrimSuffix(line, "\n")); len(runes) > columns {
			lines[i] = string(runes[:columns]) + "\n"
		}
	}
	return strings.Join(lines, "")
}
