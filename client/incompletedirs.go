package client

import (
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
)

// incompleteDirs has the directories in which the data of a closed file is lost, until a call has
// reported that. No descriptor is left to do so, and the job would go on to mark its results as
// complete. So the next call that adds a name there fails.
type incompleteDirs struct {
	any atomic.Bool

	mu   sync.Mutex // no other lock is taken under it
	dirs map[cfs.Ino]error
}

// add records a loss in a directory, which is 0 if it is unknown.
func (d *incompleteDirs) add(dir cfs.Ino, cause error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dirs == nil {
		d.dirs = map[cfs.Ino]error{}
	}
	if dir != 0 && len(d.dirs) < maxExclusive {
		d.dirs[dir] = cause
		d.any.Store(true)
	}
}

// take returns the error for a directory once.
func (d *incompleteDirs) take(dir cfs.Ino) error {
	if !d.any.Load() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	cause := d.dirs[dir]
	if cause == nil {
		return nil
	}
	delete(d.dirs, dir)
	d.any.Store(len(d.dirs) > 0)
	return cfs.Errorf("commit", cfs.IO, "the data of a file that was closed earlier in this directory was lost: %w", cause)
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
