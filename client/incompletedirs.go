package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
)

// incompleteDirs has the directories in or below which the data of a closed file is lost, until a
// call has reported that. No descriptor is left to do so, and the job would go on to mark its
// results as complete. So the next call that adds a name there fails.
type incompleteDirs struct {
	any atomic.Bool

	mu   sync.Mutex // no other lock is taken under it
	dirs map[cfs.Ino]incompleteDir
}

type incompleteDir struct {
	cause  error
	parent cfs.Ino // or 0
}

// add records the loss of a file with the given markerDirs.
func (d *incompleteDirs) add(dirs []cfs.Ino, cause error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dirs == nil {
		d.dirs = map[cfs.Ino]incompleteDir{}
	}
	var parent cfs.Ino
	for _, dir := range slices.Backward(dirs) {
		if len(d.dirs) < maxExclusive {
			d.dirs[dir], parent = incompleteDir{cause, parent}, dir
		}
	}
	d.any.Store(len(d.dirs) > 0)
}

// take returns the error for a directory once. That counts for those above it too.
func (d *incompleteDirs) take(dir cfs.Ino) error {
	if !d.any.Load() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	cause := d.dirs[dir].cause
	if cause == nil {
		return nil
	}
	for dir != 0 {
		parent := d.dirs[dir].parent
		delete(d.dirs, dir)
		dir = parent
	}
	d.any.Store(len(d.dirs) > 0)
	return cfs.Errorf("commit", cfs.IO, "a file that was closed or renamed earlier was lost: %w", cause)
}

// guard calls add, which adds a name to dir, unless a loss must be reported first.
func (d *incompleteDirs) guard(dir cfs.Ino, add func() error) error {
	if err := d.take(dir); err != nil {
		return err
	}
	err := add()
	if cfs.KindOf(err) == cfs.IO { // It has waited for the data, and reports the loss.
		_ = d.take(dir)
	}
	return err
}

// markerDirs returns the directories in which a new name could mark an inode as complete: its own,
// and then those above that. The root, which all jobs share, counts only for its own entries.
func markerDirs(i cfs.Ino, link func(cfs.Ino) (cfs.Link, bool)) (dirs []cfs.Ino) {
	for i != cfs.RootIno && len(dirs) < maxPathDepth {
		l, ok := link(i)
		if i = l.Dir; !ok || i == cfs.RootIno && len(dirs) > 0 {
			break
		}
		dirs = append(dirs, i)
	}
	return dirs
}

// MarkerDirs returns the directories in which a new name could mark an inode as complete, as far as
// they are known. It is for a process that reports the losses of its predecessor.
func (c *Client) MarkerDirs(ctx context.Context, i cfs.Ino) []cfs.Ino {
	return markerDirs(i, func(i cfs.Ino) (cfs.Link, bool) { return c.firstLink(ctx, i) })
}
