package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/report"
	"github.com/claudefs/claudefs/perf"
)

// The forms of output.
const (
	formatTable = "table"
	formatBench = "benchfmt"
)

// progressInterval is the least time between two updates of the progress line.
const progressInterval = 100 * time.Millisecond

// output is the flags that say how results are printed and the process profiled.
type output struct {
	json       bool
	format     string
	profile    string
	profileDir string
	text       func(io.Writer, *perf.Report) error // nil for printReport with Report.Table
}

func (o *output) add(fl *pflag.FlagSet) {
	fl.BoolVar(&o.json, "json", false, "print the results of all rounds as JSON")
	fl.StringVar(&o.format, "format", formatTable, "output format: table, or benchfmt for benchstat")
}

func (o *output) addProfile(fl *pflag.FlagSet) {
	fl.StringVar(&o.profile, "profile", "", "write a profile of this process: "+cli.ProfileHelp)
	fl.StringVar(&o.profileDir, "profile-dir", ".", "directory for the profile")
}

func (o *output) check() error {
	if o.format != formatTable && o.format != formatBench {
		return cli.Usage("--format", "invalid format %q: want %s or %s", o.format, formatTable, formatBench)
	}
	if o.json && o.format != formatTable {
		return cli.Usage("--json", "cannot be combined with --format")
	}
	return nil
}

// measure runs a benchmark under the requested profile, and prints its report. progress points to
// the field of cfg that receives the terminal's progress line.
func measure[C any](cmd *cobra.Command, o *output, bench func(context.Context, C) (*perf.Report, error), cfg *C, progress *perf.Progress) error {
	if err := o.check(); err != nil {
		return err
	}
	prof, err := cli.NewProfile(o.profile)
	if err != nil {
		return err
	}
	show, clear := progressOn(cmd.ErrOrStderr())
	*progress = show
	stop := prof.Start(o.profileDir)
	rep, err := bench(cmd.Context(), *cfg)
	stop()
	clear()
	if err != nil {
		return err
	}
	out := cmd.OutOrStdout()
	switch {
	case o.json:
		return cli.PrintJSON(out, rep)
	case o.format == formatBench:
		return rep.WriteBench(out)
	case o.text != nil:
		return o.text(out, rep)
	}
	return printReport(out, rep, rep.Table())
}

// printReport prints a report for people, with its figures in a table.
func printReport(w io.Writer, rep *perf.Report, table [][]string) error {
	if err := report.WriteTable(w, table); err != nil {
		return err
	}
	if lines := rep.LayerLines(); lines != nil {
		fmt.Fprintln(w, "\ntime by layer:")
		for _, line := range lines {
			fmt.Fprintln(w, " ", line)
		}
	}
	fmt.Fprintln(w)
	printFooter(w, rep)
	return nil
}

// printFooter prints the machine and the notes.
func printFooter(w io.Writer, rep *perf.Report) {
	m := rep.Machine
	fmt.Fprintf(w, "%s; Linux %s, %s, %d CPUs", rep.Device, m.Kernel, m.Go, m.CPUs)
	if m.Fio != "" {
		fmt.Fprintf(w, ", %s", m.Fio)
	}
	fmt.Fprintln(w, "; medians over the rounds")
	for _, note := range rep.Notes {
		fmt.Fprintln(w, "-", cli.OneLine(errors.New(note)))
	}
}

// progressOn is a line on w that each call replaces, at most every
// progressInterval, and what clears it; nothing where w is no terminal.
func progressOn(w io.Writer) (progress perf.Progress, clear func()) {
	f, ok := w.(*os.File)
	if !ok {
		return nil, func() {}
	}
	if _, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS); err != nil {
		return nil, func() {}
	}
	var mu sync.Mutex
	var last time.Time
	return func(text string) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(last) >= progressInterval {
			last = time.Now()
			fmt.Fprintf(f, "\r\x1b[K%s", text)
		}
	}, func() { fmt.Fprint(f, "\r\x1b[K") }
}
