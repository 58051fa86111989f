package kv

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// The background check starts after firstCheck, reads checkBytesPerSecond, and then rests.
	firstCheck          = 5 * time.Second
	checkBytesPerSecond = 8 << 20
	checkRest           = 6 * time.Hour
	// damagePause follows each failed read, because Pebble retries a failed compaction at once.
	damagePause = 50 * time.Millisecond
)

// damageWatch finds corrupt and unreadable tables. It does nothing if report is nil.
type damageWatch struct {
	dir    string
	report func(error)
	log    *slog.Logger
	stop   func()
}

// attach makes a store that is opened with o report the damage that its own reads find.
func (w *damageWatch) attach(o *pebble.Options) {
	if w.report == nil {
		return
	}
	o.FS = watchedFS{o.FS, w}
	o.EventListener.DataCorruption = func(i pebble.DataCorruptionInfo) { w.found(i.Path, i.Details) }
}

func (w *damageWatch) found(path string, cause error) {
	w.report(cfs.E("read "+path, cfs.Corrupt, cause))
	time.Sleep(damagePause)
}

// start begins the background check. A follower reads little of its state until it becomes leader.
func (w *damageWatch) start(db *pebble.DB, o *pebble.Options) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	w.stop = func() {
		cancel()
		running.Wait()
	}
	if w.report == nil {
		return
	}
	o = o.Clone()
	o.EnsureDefaults()
	running.Go(func() {
		for ctxtime.Sleep(ctx, firstCheck); ctx.Err() == nil; ctxtime.Sleep(ctx, checkRest) {
			if err := w.checkAll(ctx, db, o); err != nil {
				w.log.Warn("cannot verify the metadata store", "dir", w.dir, "err", err)
			}
		}
	})
}

func (w *damageWatch) checkAll(ctx context.Context, db *pebble.DB, o *pebble.Options) error {
	levels, err := db.SSTables()
	for _, table := range slices.Concat(levels...) {
		if ctxtime.Sleep(ctx, time.Duration(table.Size)*time.Second/checkBytesPerSecond); ctx.Err() != nil {
			break
		}
		path := filepath.Join(w.dir, table.BackingSSTNum.String()+".sst")
		switch failure := checkTable(path, o); {
		case pebble.IsCorruptionError(failure):
			w.found(path, failure)
		case !errors.Is(failure, os.ErrNotExist): // A compaction may have replaced it.
			err = cmp.Or(err, failure)
		}
	}
	return err
}

// checkTable verifies the checksums of a table. It bypasses the block cache.
func checkTable(path string, o *pebble.Options) error {
	f, err := o.FS.Open(path)
	if err != nil {
		return err
	}
	readable, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return cmp.Or(err, f.Close())
	}
	r, err := sstable.NewReader(context.Background(), readable, o.MakeReaderOptions())
	if err != nil {
		return cmp.Or(err, readable.Close())
	}
	return cmp.Or(r.ValidateBlockChecksums(), r.Close())
}

// watchedFS reports bad sectors and encryption headers, which Pebble does not count as corruption.
type watchedFS struct {
	vfs.FS
	watch *damageWatch
}

// Open implements vfs.FS.
func (fs watchedFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	switch {
	case err == nil:
		return watchedFile{f, name, fs.watch}, nil
	case filepath.Ext(name) != ".sst" || errors.Is(err, os.ErrNotExist):
	case errors.Is(err, cfs.Corrupt) || errors.Is(err, unix.EIO):
		fs.watch.found(name, err)
	default:
		time.Sleep(damagePause)
	}
	return nil, err
}

type watchedFile struct {
	vfs.File
	path  string
	watch *damageWatch
}

// ReadAt implements io.ReaderAt.
func (f watchedFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if errors.Is(err, unix.EIO) {
		f.watch.found(f.path, err)
	}
	return n, err
}
