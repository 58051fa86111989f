package main

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/cachectl"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	defaultCacheJobs = 8
	maxCacheJobs     = 256
	// cacheProgressInterval is how often the progress line is refreshed.
	cacheProgressInterval = 250 * time.Millisecond
)

// cacheReport is the JSON output of "cfs cache".
type cacheReport struct {
	Files []cacheFile `json:"files"`
	// SizeBytes and CachedBytes are sums over Files.
	SizeBytes   uint64 `json:"size_bytes"`
	CachedBytes uint64 `json:"cached_bytes"`
	Failed      int    `json:"failed"`
	// CacheUsedBytes and CacheLimitBytes are sums over the mounts of the arguments.
	CacheUsedBytes  uint64 `json:"cache_used_bytes"`
	CacheLimitBytes uint64 `json:"cache_limit_bytes"`
}

// cacheRun is one run of a "cfs cache" command.
type cacheRun struct {
	request cachectl.Command
	jobs    int
	json    bool

	doneFiles, doneBytes atomic.Uint64
	changedFiles         atomic.Uint64 // fetched or dropped
	changedBytes         atomic.Uint64
}

// newCacheCmd returns "cfs cache".
func newCacheCmd() *cobra.Command {
	cmd := &cobra.Command{Use: "cache", Short: "warm, inspect or empty a mount's cache directory"}
	cmd.AddCommand(
		cacheCommand("warm", "fetch files into the cache directory", cachectl.Warm),
		cacheCommand("status", "show which files are in the cache directory", cachectl.Status),
		cacheCommand("drop", "remove files from the cache directory", cachectl.Drop),
	)
	return cmd
}

func cacheCommand(name, short string, request cachectl.Command) *cobra.Command {
	r := &cacheRun{request: request}
	cmd := &cobra.Command{
		Use: name + " PATH...", Short: short, Args: cobra.MinimumNArgs(1),
		Long: short + `

Each PATH is a file or a directory tree in a mount that has --cache-dir. Symbolic links and
other mounts inside a tree are skipped. You need permission to read a file, and only its
owner or root can drop it. A file that fails does not stop the others.`,
		RunE: r.run,
	}
	cmd.Flags().IntVar(&r.jobs, "jobs", defaultCacheJobs, "number of files to process in parallel")
	cmd.Flags().BoolVar(&r.json, "json", false, "print the result as JSON")
	return cmd
}

func (r *cacheRun) run(cmd *cobra.Command, paths []string) error {
	if r.jobs < 1 || r.jobs > maxCacheJobs {
		return cli.Usage("--jobs", "want 1 to %d", maxCacheJobs)
	}
	ctx, progress := cmd.Context(), cli.NewProgress(cmd.ErrOrStderr())
	defer progress.Clear()
	found, err := findCacheFiles(ctx, paths, progress)
	if err != nil {
		return err
	}
	defer found.close()
	if r.request == cachectl.Warm {
		if err := found.checkFit(); err != nil {
			return err
		}
	}
	r.processAll(ctx, found.files, progress)
	if ctx.Err() != nil {
		return cfs.Errorf("", cfs.Canceled, "interrupted")
	}
	progress.Clear()
	report, err := found.report()
	if err != nil {
		return err
	}
	if r.json {
		err = cli.PrintJSON(cmd.OutOrStdout(), report)
	} else {
		err = r.print(cmd.OutOrStdout(), report)
	}
	if err != nil {
		return err
	}
	return r.failure(cmd, report)
}

// processAll makes the request on each file, and shows the progress.
func (r *cacheRun) processAll(ctx context.Context, files []cacheFile, progress *cli.Progress) {
	var totalBytes uint64
	for i := range files {
		totalBytes += files[i].SizeBytes
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		var g errgroup.Group
		g.SetLimit(r.jobs)
		for i := 0; i < len(files) && ctx.Err() == nil; i++ {
			g.Go(func() error {
				if f := &files[i]; f.Error == "" {
					f.fail(r.process(ctx, f))
				}
				r.doneFiles.Add(1)
				return nil
			})
		}
		_ = g.Wait() // Errors are recorded in the files.
	}()
	tick := time.NewTicker(cacheProgressInterval)
	defer tick.Stop()
	for {
		select {
		case <-done:
			return
		case <-tick.C:
			progress.Show("%d of %d files, %s of %s", r.doneFiles.Load(), len(files),
				units.Format(r.doneBytes.Load()), units.Format(totalBytes))
		}
	}
}

// process makes the request on one file and records the file's new state.
func (r *cacheRun) process(ctx context.Context, f *cacheFile) error {
	var shownBytes uint64
	advance := func(to uint64) {
		r.doneBytes.Add(max(to, shownBytes) - shownBytes)
		shownBytes = max(to, shownBytes)
	}
	defer advance(f.SizeBytes)
	file, err := f.open()
	if err != nil {
		return err
	}
	defer file.Close()
	before, err := cachectl.Do(file, cachectl.Status)
	if err != nil {
		return err
	}
	reply := before
	f.record(reply)
	for r.wants(reply.State) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if reply, err = cachectl.Do(file, r.request); err != nil {
			return explainCacheError(err)
		}
		f.record(reply)
		advance(reply.CachedBytes)
		if r.request == cachectl.Drop {
			break
		}
	}
	if r.request == cachectl.Warm && reply.State == cachectl.TooLarge {
		return fmt.Errorf("the file (%s) is larger than the cache (%s): raise the mount's --cache-size",
			units.Format(reply.SizeBytes), units.Format(reply.LimitBytes))
	}
	if change := max(reply.CachedBytes, before.CachedBytes) - min(reply.CachedBytes, before.CachedBytes); change > 0 {
		r.changedFiles.Add(1)
		r.changedBytes.Add(change)
	}
	return nil
}

// wants reports whether the request has work to do on a file in the given state.
func (r *cacheRun) wants(s cachectl.State) bool {
	switch r.request {
	case cachectl.Warm:
		return s == cachectl.Absent || s == cachectl.Partial
	case cachectl.Drop:
		return true // An older version may be cached in any state.
	}
	return false
}

// print prints a summary, which "status" precedes with a row for each file.
func (r *cacheRun) print(w io.Writer, report *cacheReport) error {
	states := map[string]int{}
	t := cli.NewTable(w, "STATE", "CACHED", "SIZE", "PATH")
	for _, f := range report.Files {
		if states[f.State]++; r.request == cachectl.Status && f.Error == "" {
			t.Row(f.State, units.Format(f.CachedBytes), units.Format(f.SizeBytes), f.Path)
		}
	}
	var lines []string
	changed := fmt.Sprintf("%s (%s)", units.Count(r.changedFiles.Load(), "file"), units.Format(r.changedBytes.Load()))
	switch r.request {
	case cachectl.Warm:
		lines = append(lines, "fetched "+changed)
	case cachectl.Drop:
		lines = append(lines, "dropped "+changed)
	default:
		if err := t.Flush(); err != nil {
			return err
		}
	}
	summary := fmt.Sprintf("cached: %d of %s, %s of %s", states[cachectl.Cached.String()],
		units.Count(len(report.Files), "file"), units.Format(report.CachedBytes), units.Format(report.SizeBytes))
	if small := states[cachectl.Small.String()]; small > 0 {
		summary += fmt.Sprintf(" (%s too small to cache)", units.Count(small, "file"))
	}
	usage := fmt.Sprintf("cache directory: %s of %s used", units.Format(report.CacheUsedBytes), units.Format(report.CacheLimitBytes))
	return cli.PrintLines(w, append(lines, summary, usage)...)
}

// failure returns the command's error. If several files failed, it first prints a line for each.
func (r *cacheRun) failure(cmd *cobra.Command, report *cacheReport) error {
	for _, f := range report.Files {
		if f.Error == "" {
			continue
		}
		if report.Failed == 1 {
			return fmt.Errorf("%s: %s", f.Path, f.Error)
		}
		if err := cli.PrintLines(cmd.ErrOrStderr(), f.Path+": "+f.Error); err != nil {
			return err
		}
	}
	if report.Failed > 0 {
		return fmt.Errorf("%d of %d files failed", report.Failed, len(report.Files))
	}
	return nil
}
