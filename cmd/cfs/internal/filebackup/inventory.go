package filebackup

import (
	"context"
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/exclude"
	"github.com/claudefs/claudefs/internal/units"
)

// maxSkipped bounds the files that a backup skips. restic compares every path with each of them.
const maxSkipped = 100_000

// totals count what restic counts. Each name of a regular file is a file.
type totals struct{ files, dirs, bytes uint64 }

// String returns the totals for a message.
func (t totals) String() string {
	return fmt.Sprintf("%s with %d bytes in %d directories", units.Count(t.files, "file"), t.bytes, t.dirs)
}

// dirReader is the part of client.Client that lists a tree.
type dirReader interface {
	ReadDirAfter(ctx context.Context, dir cfs.Ino, name string) ([]cfs.Dirent, error)
	GetAttr(context.Context, cfs.Ino) (cfs.Attr, error)
}

// inventory is what a backup of a snapshot must hold. It comes from the cluster's metadata, so it
// does not depend on the mount that restic reads.
type inventory struct {
	dirs         dirReader
	exclusions   exclude.List
	holes        holeBudget
	maxPathBytes int  // of a relative path that restic can open
	isRoot       bool // the tree is a snapshot of "/"
	progress     func(string)

	totals  totals
	skipped []skippedFile
	scratch []escaped // the volumes that the snapshot has left out
	staging []string  // the names of the staging directories of restores
}

// take walks a tree.
func (inv *inventory) take(ctx context.Context, root cfs.Ino) error {
	return inv.addDir(ctx, root, nil, 0)
}

// addDir adds a directory. prefixBytes is the length of its path with a final slash.
func (inv *inventory) addDir(ctx context.Context, dir cfs.Ino, names []string, prefixBytes int) error {
	inv.totals.dirs++
	for after := ""; ; {
		page, err := inv.dirs.ReadDirAfter(ctx, dir, after)
		if err != nil || len(page) == 0 {
			return err
		}
		inv.progress("listing: " + units.Count(inv.totals.files, "file"))
		for _, e := range page {
			after = e.Name
			if err := inv.add(ctx, e, append(names, e.Name), prefixBytes+len(e.Name)); err != nil {
				return err
			}
		}
	}
}

func (inv *inventory) add(ctx context.Context, e cfs.Dirent, names []string, pathBytes int) error {
	switch kind := e.Mode & cfs.ModeType; {
	case inv.exclusions.Match(names):
		return nil
	case inv.isRoot && len(names) == 1 && isStaging(ctx, inv.dirs, e):
		inv.staging = append(inv.staging, e.Name)
		return nil
	case pathBytes > inv.maxPathBytes:
		return inv.skip(skippedFile{Path: escaped(strings.Join(names, "/")), Reason: reasonLongPath, Ino: e.Ino.Live()})
	case kind != cfs.ModeDir && kind != cfs.ModeRegular:
		return nil
	}
	a := e.Attr
	if a == nil {
		attr, err := inv.dirs.GetAttr(ctx, e.Ino)
		if err != nil {
			return err
		}
		a = &attr
	}
	if a.LeftOut {
		inv.scratch = append(inv.scratch, escaped(strings.Join(names, "/")))
	}
	if e.Mode&cfs.ModeType == cfs.ModeDir {
		return inv.addDir(ctx, e.Ino, names, pathBytes+len("/"))
	}
	inv.totals.files, inv.totals.bytes = inv.totals.files+1, inv.totals.bytes+a.Size
	holeBytes := a.Size - min(a.Size, a.Blocks*512)
	if !inv.holes.counts(holeBytes) {
		return nil
	}
	name := skippedFile{Path: escaped(strings.Join(names, "/")), Reason: reasonHoles, Ino: e.Ino.Live(), BornNS: a.BtimeNS}
	evicted, ok := inv.holes.add(a.UID, sparseFile{name, a.Size, holeBytes})
	if !ok {
		return nil
	}
	inv.totals.files, inv.totals.bytes = inv.totals.files-1, inv.totals.bytes-evicted.size
	return inv.skip(evicted.skippedFile)
}

func (inv *inventory) skip(f skippedFile) error {
	if len(inv.skipped) == maxSkipped {
		return cfs.Errorf("", cfs.Invalid, "more than %d files would be skipped, such as %q: pass --exclude, or a higher --max-holes", maxSkipped, f.Path)
	}
	inv.skipped = append(inv.skipped, f)
	return nil
}
