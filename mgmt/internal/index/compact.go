package index

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/mgmt/internal/parquetfile"
	"github.com/claudefs/claudefs/wire"
)

const (
	// minMergeFiles is the least number of deltas that are merged with each other.
	minMergeFiles = 8
	// The deltas are merged into the base if they have 1/foldRatio as many rows, and at least
	// minFoldRows.
	foldRatio   = 4
	minFoldRows = 10000
	// rescanRate limits the inodes per second of any scan but the first.
	rescanRate = 10000
	// The pause after a failed job doubles from the first to the second, in units of Config.Interval.
	minRetryIntervals = 5
	maxRetryIntervals = 150
)

// retry delays the jobs of one kind after a failure.
type retry struct {
	err   error // of the last job
	pause time.Duration
	at    time.Time
}

func (r *retry) due() bool { return !time.Now().Before(r.at) }

// record notes the outcome of a job.
func (r *retry) record(err error, interval time.Duration) {
	if err == nil {
		*r = retry{}
		return
	}
	r.err, r.pause = err, min(max(2*r.pause, minRetryIntervals*interval), maxRetryIntervals*interval)
	r.at = time.Now().Add(r.pause)
}

// job writes one file in the background, so that new deltas are not delayed. The file replaces
// adjacent deltas, and the base if it is a base.
type job struct {
	deltas  []file
	base    bool
	scanned time.Time // when it began, if it is a scan

	cancel context.CancelFunc
	done   chan struct{} // closed when out and err are set
	out    file
	err    error
}

func countRows(files []file) (rows int64) {
	for _, f := range files {
		rows += f.Rows
	}
	return rows
}

// mergeable returns the newest deltas that are worth merging. Each older delta is larger than all
// newer ones together, so the number of files and of rewrites of a row are logarithmic.
func mergeable(deltas []file) []file {
	for ; len(deltas) >= minMergeFiles; deltas = deltas[1:] {
		if deltas[0].Rows <= countRows(deltas[1:]) {
			return deltas
		}
	}
	return nil
}

// startJob starts the most important job that is due.
func (w *indexer) startJob(ctx context.Context) {
	m, free := w.m, w.m.Deltas
	for _, j := range w.jobs {
		if n := len(j.deltas); n > 0 {
			free = free[slices.Index(free, j.deltas[n-1])+1:]
		}
	}
	scan := m.Base == nil || w.cfg.Rescan > 0 && time.Since(m.Scanned).Abs() >= w.cfg.Rescan
	fold := !scan && countRows(m.Deltas) >= max(m.Base.Rows/foldRatio, minFoldRows)
	switch {
	case !scan && !fold || !w.baseRetry.due() || slices.ContainsFunc(w.jobs, func(j *job) bool { return j.base }):
		if deltas := mergeable(free); deltas != nil && w.mergeRetry.due() {
			w.start(ctx, &job{deltas: deltas}, func(ctx context.Context, _ uint64) iter.Seq2[Row, error] {
				return w.mergeRows(ctx, deltas, false)
			})
		}
	case len(w.jobs) > 0: // A new base replaces all deltas, so it waits for the merges.
	case scan:
		w.start(ctx, &job{deltas: m.Deltas, base: true, scanned: time.Now()}, func(ctx context.Context, seq uint64) iter.Seq2[Row, error] {
			return w.scanRows(ctx, seq, m.Base != nil)
		})
	default:
		w.start(ctx, &job{deltas: m.Deltas, base: true}, func(ctx context.Context, _ uint64) iter.Seq2[Row, error] {
			return w.mergeRows(ctx, m.files(), true)
		})
	}
}

func (w *indexer) start(ctx context.Context, j *job, rows func(ctx context.Context, seq uint64) iter.Seq2[Row, error]) {
	seq, kind := w.nextSeq(), "delta"
	if j.base {
		kind = "base"
	}
	ctx, j.cancel = context.WithCancel(ctx)
	j.done = make(chan struct{})
	w.jobs = append(w.jobs, j)
	go func() {
		j.out, j.err = parquetfile.Write(w.path(fmt.Sprintf("%s-%d.parquet", kind, seq)), rows(ctx, seq))
		j.cancel()
		close(j.done)
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}()
}

// mergeRows yields the current rows of files. A base needs no tombstones.
func (x *Index) mergeRows(ctx context.Context, files []file, base bool) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		var paths []string
		for _, f := range files {
			if err := f.Verify(x.cfg.Dir); err != nil {
				yield(Row{}, err)
				return
			}
			paths = append(paths, x.path(f.Name))
		}
		for r, err := range mergeFiles(paths) {
			if err == nil {
				err = ctx.Err()
			}
			if (err != nil || !base || !r.Deleted) && !yield(r, err) || err != nil {
				return
			}
		}
	}
}

// scanRows yields the rows of the live tree, and resumes after an outage. The scan is not atomic,
// but every inode that changes meanwhile is also written to a newer delta.
func (x *Index) scanRows(ctx context.Context, seq uint64, paced bool) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		defer x.scanned.Store(0)
		limiter := rate.NewLimiter(rescanRate, parquetfile.BatchRows)
		for from := cfs.Ino(0); ; {
			var failure error
			for n, err := range x.cfg.Admin.Scan(ctx, admin.ScanOptions{From: from, Xattrs: true}) {
				if x.scanned.Add(1)%parquetfile.BatchRows == 0 && paced && err == nil {
					err = limiter.WaitN(ctx, parquetfile.BatchRows)
				}
				if failure = err; err != nil {
					break
				}
				if !yieldInode(&n, seq, yield) {
					return
				}
				from = n.Attr.Ino + 1
			}
			if failure == nil {
				return
			}
			if wire.Transient(failure) && ctxtime.Sleep(ctx, x.cfg.Interval) == nil {
				continue
			}
			yield(Row{}, fmt.Errorf("scan the namespace: %w", failure))
			return
		}
	}
}

// finishJobs commits the results of the jobs that have ended.
func (w *indexer) finishJobs() error {
	for _, j := range slices.Clone(w.jobs) {
		select {
		case <-j.done:
		default:
			continue
		}
		w.jobs = slices.DeleteFunc(w.jobs, func(other *job) bool { return other == j })
		if errors.Is(j.err, parquetfile.ErrDamaged) {
			return w.discard(j.err)
		}
		err := j.err
		if err == nil {
			err = w.save(j.applyTo(w.m), j.out)
		}
		if j.base {
			w.baseRetry.record(err, w.cfg.Interval)
		}
		// A new base also ends the need for a merge that has failed.
		if !j.base || err == nil {
			w.mergeRetry.record(err, w.cfg.Interval)
		}
	}
	return nil
}

// applyTo returns m with the job's output in place of its inputs.
func (j *job) applyTo(m manifest) manifest {
	if j.base {
		m.Base, m.Deltas = &j.out, m.Deltas[len(j.deltas):]
	} else {
		i := slices.Index(m.Deltas, j.deltas[0])
		m.Deltas = slices.Concat(m.Deltas[:i], []file{j.out}, m.Deltas[i+len(j.deltas):])
	}
	if !j.scanned.IsZero() {
		m.Scanned = j.scanned
	}
	return m
}

// cancelJobs stops all jobs and removes their output.
func (w *indexer) cancelJobs() {
	for _, j := range w.jobs {
		j.cancel()
		if <-j.done; j.err == nil {
			_ = os.Remove(w.path(j.out.Name)) // The next Open removes it otherwise.
		}
	}
	w.jobs = nil
}
