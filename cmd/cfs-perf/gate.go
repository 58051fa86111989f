package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/report"
	"github.com/claudefs/claudefs/perf"
)

// gateFlags are the flags of the gate.
type gateFlags struct {
	out     output
	profile string
	targets string
	dir     string
	file    string
	cfs     string

	benches  []string
	baseline []string
	recorded []string
	lenient  bool
	relaxed  bool
	report   string
}

func gateCommand() *cobra.Command {
	var f gateFlags
	cmd := &cobra.Command{
		Use:   "gate",
		Short: "run benchmarks and check them against performance targets",
		Long: `Runs the benchmarks of a profile and checks three kinds of bounds:

  limit   a count per operation; a miss fails the gate and is not retried
  hard    a floor for speed; a miss fails the gate, but the best of three attempts counts
  report  a target for speed; a miss is printed and does not fail the gate

The first lines say whether the deployment targets for latency, throughput and lag are met.
The last line lists every miss, and every bound that was met in only some attempts.
A bound that this machine cannot measure fails the gate unless --allow-unmeasured is given.

With --relaxed, a time fails only at twice its hard bound, and a rate at half. Counts that
depend on timers are left out, and no other target is optional.

With --baseline, results are also compared with files that earlier runs wrote with --out.
A target with a regression limit is missed if it is worse by more than that limit and the
difference is significant (Mann-Whitney test over all rounds, as in benchstat). Several files
are merged. One file may have too few rounds for the test, which the table reports. Alternate
baseline and new runs to cancel out changes in machine load.`,
		Example: `  cfs-perf gate --bench counts
  cfs-perf gate --bench costs --cfs /opt/claudefs-0.5.0/bin
  cfs-perf gate --out before1.json
  cfs-perf gate --baseline before1.json,before2.json,before3.json,before4.json
  cfs-perf gate --recorded new1.json,new2.json --baseline old1.json,old2.json`,
		Args: cobra.NoArgs,
		RunE: f.run,
	}
	fl := cmd.Flags()
	f.out.add(fl)
	fl.StringVar(&f.profile, "profile", "ci", "built-in set of targets: "+strings.Join(perf.Profiles(), ", "))
	fl.StringVar(&f.targets, "targets", "", "directory of target files to use instead of the built-in ones")
	fl.StringSliceVar(&f.benches, "bench", nil, "run only these benchmarks or target files, such as counts or counts-jobs (default: all)")
	fl.StringVar(&f.dir, "dir", defaultDir(), "directory for temporary files, on the disk to measure")
	fl.StringVar(&f.cfs, "cfs", besideSelf("cfs"), "path of the cfs binary, or a directory with the programs of any release")
	fl.StringSliceVar(&f.baseline, "baseline", nil, "result files of earlier runs (--out) to compare with")
	fl.StringSliceVar(&f.recorded, "recorded", nil, "evaluate these result files together instead of running benchmarks")
	fl.BoolVar(&f.lenient, "allow-unmeasured", false, "do not fail on targets that need something this machine lacks, such as fio or a kernel feature")
	fl.BoolVar(&f.relaxed, "relaxed", false, "allow for a slow or busy machine, as in continuous integration")
	fl.StringVar(&f.report, "report", "", "also write an HTML report with histograms and flame graphs to this file")
	fl.StringVar(&f.file, "out", "", "also write the results as JSON to this file")
	return cmd
}

// defaultDir is on the disk rather than in memory.
func defaultDir() string {
	const disk = "/var/tmp"
	if st, err := os.Stat(disk); err == nil && st.IsDir() {
		return disk
	}
	return os.TempDir()
}

// besideSelf is the path of another program in this one's directory.
func besideSelf(name string) string {
	self, err := os.Executable()
	if err != nil {
		return name
	}
	return filepath.Join(filepath.Dir(self), name)
}

func (f *gateFlags) run(cmd *cobra.Command, _ []string) error {
	if err := f.out.check(); err != nil {
		return err
	}
	if f.file != "" && f.file == f.report {
		return cli.Usage("--out, --report", "must be different files, but both are %s", f.file)
	}
	name, dir := f.targets, fs.FS(nil)
	if f.targets != "" {
		dir = os.DirFS(f.targets)
	} else {
		var err error
		if dir, err = perf.Profile(f.profile); err != nil {
			return err
		}
		name = f.profile
	}
	files, err := perf.ReadTargets(dir)
	if err != nil {
		return cfs.E("load targets from "+name, cfs.KindOf(err), err)
	}
	if files, err = f.selectBenches(files); err != nil {
		return err
	}
	if f.relaxed {
		if files = relax(files); len(files) == 0 {
			return cli.Usage("--relaxed", "nothing to check: all selected targets are batched")
		}
	}
	rep, err := f.outcome(cmd, name, files)
	if err != nil {
		return err
	}
	if err := errors.Join(f.print(cmd, rep), f.write(rep)); err != nil {
		return err
	}
	return f.conclude(cmd, rep)
}

// relax relaxes the files, and returns those that still have targets.
func relax(files []*perf.TargetFile) []*perf.TargetFile {
	for _, file := range files {
		file.Relax()
	}
	return slices.DeleteFunc(files, func(file *perf.TargetFile) bool { return len(file.Targets) == 0 })
}

// conclude prints the last line, or returns it as the error if the gate has failed.
func (f *gateFlags) conclude(cmd *cobra.Command, rep *perf.GateReport) error {
	switch {
	case len(rep.Missed()) > 0:
		return errors.New("FAILED: " + rep.Summary())
	case len(rep.Unmeasured()) > 0 && !f.lenient:
		return errors.New("FAILED without --allow-unmeasured: " + rep.Summary())
	}
	w := cmd.OutOrStdout()
	if f.out.json || f.out.format == formatBench {
		w = cmd.ErrOrStderr()
	}
	_, err := fmt.Fprintln(w, "passed:", rep.Summary())
	return err
}

// selectBenches returns the files that --bench names, directly or by their bench, or else all.
func (f *gateFlags) selectBenches(files []*perf.TargetFile) ([]*perf.TargetFile, error) {
	selects := func(name string, t *perf.TargetFile) bool { return t.Bench == name || t.Path == name+".json" }
	for _, name := range f.benches {
		if !slices.ContainsFunc(files, func(t *perf.TargetFile) bool { return selects(name, t) }) {
			return nil, cli.Usage("--bench", "no target file uses the benchmark %q", name)
		}
	}
	return slices.DeleteFunc(files, func(t *perf.TargetFile) bool {
		return len(f.benches) > 0 && !slices.ContainsFunc(f.benches, func(name string) bool { return selects(name, t) })
	}), nil
}

// outcome is what the gate measures, or what it is given to judge.
func (f *gateFlags) outcome(cmd *cobra.Command, name string, files []*perf.TargetFile) (*perf.GateReport, error) {
	baseline, err := readRecorded("--baseline", f.baseline)
	if err != nil {
		return nil, err
	}
	recorded, err := readRecorded("--recorded", f.recorded)
	if err != nil {
		return nil, err
	}
	for _, path := range []string{f.file, f.report} {
		if err := writable(path); err != nil {
			return nil, err
		}
	}
	if recorded != nil {
		return recorded.Judge(name, files, baseline), nil
	}
	if st, err := os.Stat(f.cfs); err == nil && st.IsDir() {
		// filepath.Join would turn "." into a name that is looked up in PATH.
		f.cfs = strings.TrimSuffix(f.cfs, "/") + "/cfs"
	}
	progress, clear := progressOn(cmd.ErrOrStderr())
	defer clear()
	return perf.RunGate(cmd.Context(), perf.GateConfig{
		Name: name, Files: files, Dir: f.dir, Cfs: f.cfs, Kill: fillAndDie, Load: loadBulk, Baseline: baseline,
		CeilingNodeCommand: ceilingNodeArgv(), Histograms: f.report != "", Progress: progress,
	})
}

// writable refuses what cannot be written to, so that nobody measures for nothing. It leaves no file.
func writable(path string) error {
	if path == "" {
		return nil
	}
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		if file, err = os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644); err == nil {
			defer os.Remove(path)
		}
	}
	if err == nil {
		err = file.Close()
	}
	if err != nil {
		return cfs.E("write "+path, cfs.KindOf(err), err)
	}
	return nil
}

// readRecorded reads what gates have written; nil for nothing.
func readRecorded(flag string, paths []string) (perf.Baseline, error) {
	var docs [][]byte
	for _, path := range paths {
		doc, err := os.ReadFile(path)
		if err != nil {
			return nil, cfs.E(flag, cfs.KindOf(err), err)
		}
		docs = append(docs, doc)
	}
	if docs == nil {
		return nil, nil
	}
	baseline, err := perf.ReadBaseline(docs...)
	if err != nil {
		return nil, cfs.E(flag+" "+strings.Join(paths, ","), cfs.KindOf(err), err)
	}
	return baseline, nil
}

// write writes the report to files, where that was asked for.
func (f *gateFlags) write(rep *perf.GateReport) error {
	if f.file != "" {
		var doc bytes.Buffer
		if err := cli.PrintJSON(&doc, rep); err != nil {
			return err
		}
		if err := os.WriteFile(f.file, doc.Bytes(), 0o644); err != nil {
			return cfs.E("write "+f.file, cfs.KindOf(err), err)
		}
	}
	if f.report != "" {
		var page bytes.Buffer
		err := rep.WriteHTML(&page)
		if err == nil {
			err = os.WriteFile(f.report, page.Bytes(), 0o644)
		}
		if err != nil {
			return cfs.E("write "+f.report, cfs.KindOf(err), err)
		}
	}
	return nil
}

// print prints the report.
func (f *gateFlags) print(cmd *cobra.Command, rep *perf.GateReport) error {
	w := cmd.OutOrStdout()
	switch {
	case f.out.json:
		return cli.PrintJSON(w, rep)
	case f.out.format == formatBench:
		for _, r := range rep.Reports {
			if err := r.WriteBench(w); err != nil {
				return err
			}
		}
		return nil
	}
	if lines := rep.Headlines(); lines != nil {
		fmt.Fprintf(w, "%s\n\n", strings.Join(lines, "\n"))
	}
	if err := report.WriteTable(w, rep.Table()); err != nil {
		return err
	}
	for _, note := range rep.Notes {
		fmt.Fprintln(w, note)
	}
	var seconds float64
	for _, r := range rep.Reports {
		seconds += r.Seconds
	}
	if misses := rep.Misses(); len(misses) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(misses, "\n"))
	}
	printed := "" // All targets of a failed benchmark have the same error.
	for _, v := range rep.Verdicts {
		if text := v.File + ": " + v.Failed; v.Failed != "" && text != printed {
			fmt.Fprintln(w, cli.OneLine(errors.New(text)))
			printed = text
		}
	}
	baseline := "no baseline"
	if len(f.baseline) > 0 {
		baseline = "baseline " + strings.Join(f.baseline, ",")
	}
	_, err := fmt.Fprintf(w, "\nLinux %s, %s, %d CPUs; medians over the rounds; %s; %.0f s\n", rep.Machine.Kernel, rep.Machine.Go, rep.Machine.CPUs, baseline, seconds)
	return err
}
