package perf

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/rawdisk"
)

// largeFileTurns writes the large file. Its rows are compared with a cold read on a default mount.
func (b *datasetBench) largeFileTurns(ctx context.Context) ([]turn, error) {
	if !b.has(shapeStream) && !b.has(shapeCache) {
		return nil, nil
	}
	b.cfg.Progress.say("writing a file of %s", b.cfg.FileBytes)
	if err := b.withWriter(ctx, func(root string) error {
		_, err := writeFile(ctx, filepath.Join(root, dataFile), int64(b.cfg.FileBytes), b.cfg.Seed)
		return err
	}); err != nil {
		return nil, err
	}
	coldRead := func(flags ...string) func(context.Context) (Values, error) {
		return func(ctx context.Context) (Values, error) {
			if err := b.remount(ctx, flags...); err != nil {
				return nil, err
			}
			return b.readLargeFile(ctx)
		}
	}
	turns := []turn{{b.rep.row(Labels{"op": ShapeRead, "state": StateCold, "on": "default"}, nil), coldRead()}}
	add := func(state, on string, run func(context.Context) (Values, error)) {
		row := b.rep.row(Labels{"op": ShapeRead, "state": state, "on": on}, turns[0].row)
		row.compare = []Metric{BytesPerSecond}
		turns = append(turns, turn{row, run})
	}
	if b.has(shapeStream) {
		add(StateCold, shapeStream, coldRead("-o", "stream"))
	}
	if b.has(shapeCache) {
		add(StateCold, shapeCache, coldRead("--cache-dir", b.cacheDir(), "--cache-size", strconv.FormatInt(2*int64(b.cfg.FileBytes), 10)))
		add("passthrough", shapeCache, b.readFromCacheDisk)
	}
	return turns, nil
}

func (b *datasetBench) readLargeFile(ctx context.Context) (Values, error) {
	return b.measure(ctx, int(b.cfg.FileBytes/largeBytes), int64(b.cfg.FileBytes), func() error {
		_, err := rawdisk.SeqRead(ctx, filepath.Join(b.reader.Point, dataFile))
		return err
	})
}

// readFromCacheDisk reads the copy that the previous turn has made, after evicting it from the page
// cache. It fails unless the read is passed through.
func (b *datasetBench) readFromCacheDisk(ctx context.Context) (Values, error) {
	if off, err := b.reader.Counter(ctx, "claudefs_fuse_passthrough_opens_total", `how="unable"`); err != nil || off > 0 {
		return nil, errors.Join(err, cfs.Errorf("read through a cache directory", cfs.Unsupported,
			"passthrough requires Linux 6.9 or later, and a --dir that is not on overlayfs"))
	}
	// This waits for the copy, and fetches what the first read has left out.
	if err := runProgram(ctx, b.cfg.Cfs, "cache", "warm", filepath.Join(b.reader.Point, dataFile)); err != nil {
		return nil, err
	}
	// The measured read reuses the pages of this one. In a virtual machine, the first use of a free
	// page is a fault in the host, which takes longer than reading the page from the disk.
	if _, err := rawdisk.SeqRead(ctx, filepath.Join(b.reader.Point, dataFile)); err != nil {
		return nil, err
	}
	dir := filepath.Join(b.cacheDir(), "files")
	copies, err := os.ReadDir(dir)
	for _, c := range copies {
		err = errors.Join(err, dropCached(filepath.Join(dir, c.Name())))
	}
	if err != nil {
		return nil, err
	}
	reads := func() (float64, error) { return b.reader.Counter(ctx, "claudefs_fuse_requests_total", `op="read"`) }
	before, err := reads()
	if err != nil {
		return nil, err
	}
	v, err := b.readLargeFile(ctx)
	if err != nil {
		return nil, err
	}
	after, err := reads()
	if err == nil && after != before {
		err = cfs.Errorf("read through a cache directory", cfs.Invalid, "not passed through: the mount served %.0f READ requests", after-before)
	}
	return v, err
}
