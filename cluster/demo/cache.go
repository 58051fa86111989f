package demo

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

// passCounts is the work that the mount did for one pass over a file.
type passCounts struct{ passedOpens, reads, fetchedBytes int64 }

// passthrough reads the big file twice through a mount with a cache directory. The other steps
// mount without one, because they prove that their data comes from the cluster.
func (d *demo) passthrough(ctx context.Context) error {
	dir := filepath.Join(d.dir, cacheDirName)
	if err := d.mountWith(ctx, "--cache-dir", dir); err != nil {
		return err
	}
	big := &d.want.entries[slices.IndexFunc(d.want.entries, func(e entry) bool { return e.rel == bigName })]
	breakdown, err := d.traced(func() error { return d.readPass(ctx, "first pass", big) })
	if err != nil {
		return err
	}
	if err := d.readPass(ctx, "second pass, after dropping the file's pages", big); err != nil {
		return err
	}
	for _, line := range breakdown {
		d.out.result("%s", line)
	}
	return errors.Join(d.mountWith(ctx), os.RemoveAll(dir))
}

// mountWith remounts with the given extra arguments.
func (d *demo) mountWith(ctx context.Context, args ...string) error {
	d.mount.Args = args
	return d.remount(ctx)
}

// readPass verifies a file and prints what that cost the mount.
func (d *demo) readPass(ctx context.Context, title string, e *entry) error {
	before, err := d.passCounts(ctx)
	if err != nil {
		return err
	}
	begun := time.Now()
	if err := verifyAndEvict(filepath.Join(d.point, e.rel), e); err != nil {
		return err
	}
	took := time.Since(begun)
	after, err := d.passCounts(ctx)
	if err != nil {
		return err
	}
	d.out.result("%s: %s, %s, %s fetched; SHA-256 matches, %s", title,
		units.Count(int(after.passedOpens-before.passedOpens), "passthrough open"),
		units.Count(int(after.reads-before.reads), "READ request"),
		units.Format(after.fetchedBytes-before.fetchedBytes), megabytes(perSecond(e.size, took)))
	return nil
}

func (d *demo) passCounts(ctx context.Context) (c passCounts, err error) {
	for _, m := range []struct {
		to          *int64
		name, label string
	}{
		{&c.passedOpens, "claudefs_fuse_passthrough_opens_total", `how="passed"`},
		{&c.reads, "claudefs_fuse_requests_total", `op="read"`},
		{&c.fetchedBytes, counterBytes, ""},
	} {
		value, err := d.mount.Counter(ctx, m.name, m.label)
		if err != nil {
			return c, err
		}
		*m.to = int64(value)
	}
	return c, nil
}

// verifyAndEvict checks a file's SHA-256 and drops its pages from the page cache, in one open.
func verifyAndEvict(path string, e *entry) error {
	op := "verify " + path
	f, err := os.Open(path)
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	defer f.Close()
	h := sha256.New()
	if _, err := io.CopyBuffer(h, onlyReader{f}, make([]byte, ioBytes)); err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	if sum := [sha256.Size]byte(h.Sum(nil)); sum != e.sum {
		return cfs.Errorf(op, cfs.Corrupt, "its SHA-256 is %x, want %x", sum, e.sum)
	}
	dropFromPageCache(f, 0, 0)
	return nil
}
