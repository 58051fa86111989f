package index

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/mgmt/internal/parquetfile"
)

// maxDeltaInodes bounds the inodes of a new delta and the changes for the Recorder, and thus the
// memory for catching up.
const maxDeltaInodes = 1 << 16

// indexer is the state of Run. Only its goroutine commits manifests.
type indexer struct {
	*Index
	seq  uint64 // the last number given to a file
	jobs []*job
	// wake is signaled when a job ends.
	wake chan struct{}
	// A base needs far more space and time than a merge of deltas, so one can fail without the other.
	baseRetry, mergeRetry retry
	discarded             string // why the index was last emptied
}

func (x *Index) newIndexer() *indexer {
	return &indexer{Index: x, seq: x.m.Seq, wake: make(chan struct{}, 1)}
}

// Run updates the index until ctx ends. It retries after any error, which Status reports.
func (x *Index) Run(ctx context.Context) {
	w := x.newIndexer()
	defer w.cancelJobs()
	for {
		more, err := w.step(ctx)
		if ctx.Err() != nil {
			return
		}
		x.report(err)
		if more {
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-w.wake:
		case <-time.After(x.cfg.Interval):
		}
	}
}

// step does one round of work. It reports whether the journal has further changes.
func (w *indexer) step(ctx context.Context) (more bool, err error) {
	sweepErr := w.sweep(time.Now().Add(-retention))
	if err := w.finishJobs(); err != nil {
		return false, err
	}
	if err := w.checkFiles(); err != nil {
		return false, err
	}
	if err := w.attach(ctx); err != nil {
		return false, err
	}
	if more, err = w.follow(ctx); err != nil {
		return false, err
	}
	w.startJob(ctx)
	return more, errors.Join(cmp.Or(w.baseRetry.err, w.mergeRetry.err), sweepErr)
}

func (w *indexer) nextSeq() uint64 {
	w.seq++
	return w.seq
}

func (w *indexer) save(m manifest, added ...file) error {
	m.Seq, m.Consumer = w.seq, w.consumer
	return w.commit(m, added...)
}

// discard empties the index.
func (w *indexer) discard(reason any) error {
	w.cfg.Logger.Warn("building the index again", "reason", reason)
	w.cancelJobs()
	w.baseRetry, w.mergeRetry, w.discarded = retry{}, retry{}, fmt.Sprint(reason)
	return w.save(manifest{})
}

// checkFiles discards an index that has lost a file. Every query would fail, and the compaction
// that notices it may be a day away.
func (w *indexer) checkFiles() error {
	for _, f := range w.m.files() {
		if info, err := os.Stat(w.path(f.Name)); errors.Is(err, os.ErrNotExist) || err == nil && info.Size() != f.Bytes {
			return w.discard(fmt.Errorf("%w: %s is missing or has the wrong size", parquetfile.ErrDamaged, f.Name))
		}
	}
	return nil
}

// findConsumer returns nil if the index's consumer is not registered.
func (w *indexer) findConsumer(ctx context.Context) (*admin.Consumer, error) {
	all, err := w.cfg.Admin.Consumers(ctx)
	if i := slices.IndexFunc(all, func(c admin.Consumer) bool { return c.Name == w.consumer }); i >= 0 {
		return &all[i], nil
	}
	return nil, err
}

// gap returns why the journal does not continue from the manifest's position, or "" if it does.
func (m *manifest) gap(c *admin.Consumer) string {
	switch {
	case c == nil:
		return "the cluster does not know the index's journal consumer"
	case c.Lost:
		return "the journal overflowed"
	case c.Index > m.Position.Index:
		return "the index is older than its journal consumer"
	case c.Index < m.Acked:
		return "the cluster was restored from a backup"
	}
	return ""
}

// attach makes sure that the journal continues from the manifest's position. If it does not, attach
// starts an empty index at the end of the journal.
func (w *indexer) attach(ctx context.Context) error {
	c, err := w.findConsumer(ctx)
	if err != nil {
		return err
	}
	if w.m.Position.Index != 0 {
		reason := w.m.gap(c)
		if reason == "" {
			return nil
		}
		if err := w.discard(reason); err != nil {
			return err
		}
	}
	// A cluster that cannot be scanned should not record a journal.
	if _, err := w.volumes(ctx); err != nil {
		return err
	}
	if c != nil {
		if _, err := w.cfg.Admin.RemoveConsumer(ctx, w.consumer); err != nil {
			return err
		}
	}
	if _, err := w.cfg.Admin.AddConsumer(ctx, w.consumer); err != nil {
		return fmt.Errorf("register the journal consumer %s: %w", w.consumer, err)
	}
	if c, err = w.findConsumer(ctx); err != nil {
		return err
	} else if c == nil {
		return fmt.Errorf("the journal consumer %s was removed", w.consumer)
	}
	if w.cfg.Recorder != nil {
		if err := w.cfg.Recorder.Restart(c.Index, cmp.Or(w.discarded, "the index was built again")); err != nil {
			return err
		}
	}
	return w.save(manifest{Position: admin.Position{Index: c.Index}, Acked: c.Index, Updated: time.Now()})
}

func (w *indexer) volumes(ctx context.Context) ([]uint64, error) {
	all, err := w.cfg.Admin.Volumes(ctx, "/")
	var roots []uint64
	for _, v := range all {
		roots = append(roots, uint64(v.Ino))
	}
	slices.Sort(roots)
	return roots, err
}

// changedInodes returns the inodes that the next changes affect, in order, and the position after
// those changes. It passes the changes to the Recorder, before any of them is acknowledged.
func (w *indexer) changedInodes(ctx context.Context) (inos []cfs.Ino, next admin.Position, more bool, err error) {
	next = w.m.Position
	changed, complete := map[cfs.Ino]bool{}, time.Now()
	var recorded []cfs.Change
	for c, err := range w.cfg.Admin.Journal(ctx, next) {
		if err != nil {
			return nil, next, false, fmt.Errorf("read the journal: %w", err)
		}
		// A delta ends between log entries, which is where a consumer's index can be.
		if more = c.N == 0 && max(len(changed), len(recorded)) >= maxDeltaInodes; more {
			complete = time.Time{}
			break
		}
		if c.Kind == cfs.OpUnlink || c.Kind == cfs.OpRmdir || c.Kind == cfs.OpRename {
			recorded = append(recorded, c)
		}
		for _, ino := range [...]cfs.Ino{c.Ino, c.Other, c.Dir, c.NewDir} {
			changed[ino] = true
		}
		next = admin.Position{Index: c.Index + 1}
	}
	delete(changed, 0)
	if w.cfg.Recorder != nil {
		err = w.cfg.Recorder.Record(w.m.Position.Index, next.Index, recorded, complete)
	}
	return slices.Sorted(maps.Keys(changed)), next, more, err
}

// follow writes a delta for the next changes. It reports whether there are further ones.
func (w *indexer) follow(ctx context.Context) (more bool, err error) {
	m, began := w.m, time.Now()
	var changed []cfs.Ino
	if changed, m.Position, more, err = w.changedInodes(ctx); err != nil {
		return false, err
	}
	if m.Volumes, err = w.volumes(ctx); err != nil {
		return false, err
	}
	if !more {
		m.Updated = began
	}
	switch {
	case len(changed) > 0:
		seq := w.nextSeq()
		f, err := parquetfile.Write(w.path(fmt.Sprintf("delta-%d.parquet", seq)), deltaRows(changed, w.cfg.Admin.Inodes(ctx, changed), seq))
		if err != nil {
			return false, err
		}
		m.Deltas = append(slices.Clip(m.Deltas), f)
		err = w.save(m, f)
		if err != nil {
			return false, err
		}
	case !slices.Equal(m.Volumes, w.m.Volumes):
		if err := w.save(m); err != nil {
			return false, err
		}
	}
	if m.Acked < m.Position.Index {
		if err := w.cfg.Admin.Ack(ctx, w.consumer, m.Position.Index); err != nil {
			return false, err
		}
	}
	// An idle index does not write, so these two reach the disk with the next manifest.
	w.mu.Lock()
	defer w.mu.Unlock()
	w.m.Acked, w.m.Updated = m.Position.Index, m.Updated
	return more, nil
}
