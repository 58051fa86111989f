package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/internal/units"
)

const statsHelp = `Shows what your job has asked of the mount that PATH is in, by default the current directory.
The job is the batch job, pod or systemd unit in which this command runs.

Without --interval, it prints the totals since the job's first request. An epilogue that runs
outside the job names it with --job, such as slurm:1234. Root can name any job. If the mount does
not know it, the result says so, and the exit status is still 0. Other users can name only their own
jobs that have used this mount.

Reads and lookups that the kernel serves from its own caches are not counted.`

// jobStats is the result of "cfs stats".
type jobStats struct {
	Job          string    `json:"job"`
	Since        time.Time `json:"since"`
	Seconds      float64   `json:"seconds"`
	Ops          uint64    `json:"ops"`
	ReadBytes    uint64    `json:"read_bytes"`
	WrittenBytes uint64    `json:"written_bytes"`
	WaitSeconds  float64   `json:"wait_seconds"` // summed over the job's threads
	CachedOpens  uint64    `json:"cached_opens"` // whose reads may be uncounted
	// Known is false if the mount has no totals of the job. The counts are then zero.
	Known bool `json:"known"`
}

func newJobStats(job string, since time.Time, c top.JobCounts) jobStats {
	return jobStats{job, since.UTC(), time.Since(since).Seconds(), c.Ops, c.ReadBytes, c.WrittenBytes, time.Duration(c.WaitNS).Seconds(), c.CachedOpens, true}
}

func (s jobStats) print(w io.Writer) error {
	if !s.Known {
		return cli.PrintLines(w, fmt.Sprintf("This mount does not know job %s. It has not used the mount, or has another name.", printable.Quote(s.Job)))
	}
	return cli.PrintLines(w,
		fmt.Sprintf("Job %s on this mount, since %s:", printable.Quote(s.Job), s.Since.Format(time.RFC3339)),
		fmt.Sprintf("  %s, %s read, %s written, %.2f s of waiting", units.Count(s.Ops, "operation"), units.Format(s.ReadBytes), units.Format(s.WrittenBytes), s.WaitSeconds),
		fmt.Sprintf("Not counted: what the kernel served from its caches, including the reads after %s of cached files.", units.Count(s.CachedOpens, "open")))
}

// statsColumns is the format of a line of rates.
const statsColumns = "%10s  %10s  %10s  %8s  %14s\n"

func (s jobStats) printRates(w io.Writer) error {
	rate := func(n uint64) float64 { return float64(n) / s.Seconds }
	_, err := fmt.Fprintf(w, statsColumns, fmt.Sprintf("%.1f", rate(s.Ops)), units.Format(uint64(rate(s.ReadBytes))), units.Format(uint64(rate(s.WrittenBytes))),
		fmt.Sprintf("%.2f", s.WaitSeconds/s.Seconds), fmt.Sprintf("%.1f", rate(s.CachedOpens)))
	return err
}

type statsFlags struct {
	job      string
	interval time.Duration
	count    int
	json     bool
}

// newStatsCmd returns "cfs stats".
func newStatsCmd() *cobra.Command {
	var f statsFlags
	cmd := &cobra.Command{
		Use: "stats [PATH]", Short: "show the operations, bytes and waiting time of your job on a mount", Long: statsHelp, Args: cobra.MaximumNArgs(1),
		Example: "  cfs stats /mnt/cfs --interval 1s\n  cfs stats /mnt/cfs --job slurm:$SLURM_JOB_ID --json",
		RunE:    func(cmd *cobra.Command, args []string) error { return f.run(cmd, append(args, ".")[0]) },
	}
	cmd.Flags().StringVar(&f.job, "job", "", `show this job, named as in "cfs admin top --by job"`)
	cmd.Flags().DurationVar(&f.interval, "interval", 0, "print the rates at this interval instead of the totals")
	cmd.Flags().IntVar(&f.count, "count", 0, "with --interval, the number of samples (default: until interrupted)")
	cmd.Flags().BoolVar(&f.json, "json", false, "print the result as JSON")
	return cmd
}

func (f *statsFlags) run(cmd *cobra.Command, path string) error {
	switch {
	case f.interval < 0:
		return cli.Usage("--interval", "must not be negative")
	case f.count < 0 || f.count > 0 && f.interval == 0:
		return cli.Usage("--count", "want a positive number, and --interval")
	case len(f.job) > top.MaxJobName:
		return cli.Usage("--job", "a job's name has at most %d bytes", top.MaxJobName)
	}
	dir, err := openMountDir(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	out := cli.NewOutput(cmd, f.json)
	last, known, err := f.read(dir)
	if err != nil {
		return err
	}
	if f.interval == 0 {
		total := newJobStats(last.Job, last.Since, last.JobCounts)
		total.Known = known
		return out.Print(total, total.print)
	}
	if !f.json {
		if !known {
			fmt.Fprintf(out.Stdout, "This mount does not know job %s yet.\n", printable.Quote(last.Job))
		}
		fmt.Fprintf(out.Stdout, "Job %s, without what the kernel serves from its caches:\n", printable.Quote(last.Job))
		fmt.Fprintf(out.Stdout, statsColumns, "OPS/S", "READ/S", "WRITE/S", "WAITING", "CACHED OPENS/S")
	}
	for n, since := 0, time.Now(); (f.count == 0 || n < f.count) && ctxtime.Sleep(cmd.Context(), f.interval) == nil; n++ {
		next, known, err := f.read(dir)
		if err != nil {
			return err
		}
		if !next.Since.Equal(last.Since) { // A new daemon counts from zero.
			last.JobCounts = top.JobCounts{}
		}
		sample := newJobStats(next.Job, since, next.JobCounts.Since(last.JobCounts))
		sample.Known = known
		if last, since = next, time.Now(); f.json {
			err = cli.PrintJSONLine(out.Stdout, sample)
		} else {
			err = sample.printRates(out.Stdout)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// read returns the job's totals, and whether the mount knows it.
func (f *statsFlags) read(dir *os.File) (s mountctl.Stats, known bool, err error) {
	s, err = mountctl.ReadStats(dir, f.job)
	// The mount does not tell a user whether a job is unknown or another's.
	notFound := errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.EPERM)
	if other := top.OtherName(f.job, os.Getenv); notFound && other != "" {
		s, err = mountctl.ReadStats(dir, other)
	}
	switch {
	case errors.Is(err, syscall.ENOTTY):
		return s, false, cfs.Errorf("", cfs.Unsupported, "the mount's daemon is too old to count jobs: upgrade it")
	case errors.Is(err, syscall.EPERM):
		return s, false, cfs.Errorf("", cfs.Permission, "the mount knows no job %q of yours, and only root can see those of others", f.job)
	case errors.Is(err, syscall.ENOENT):
		// An epilogue must not fail for a job that has not used this mount.
		return mountctl.Stats{Job: f.job, Since: time.Now()}, false, nil
	case errors.Is(err, syscall.ESRCH):
		return s, false, cfs.Errorf("", cfs.Unsupported, "the mount's daemon runs in another PID namespace, and cannot see this process's job")
	case err != nil:
		return s, false, fmt.Errorf("read the statistics of %q: %w", dir.Name(), err)
	}
	return s, true, nil
}
