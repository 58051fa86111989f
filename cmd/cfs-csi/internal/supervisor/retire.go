package supervisor

import (
	"errors"
	"os"

	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/generation"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

// hasPods reports whether a generation has bind mounts. The chart of release 0.3.0 does not show
// them to this container, so the table of the node's first process counts too.
func hasPods(m mountinfo.Mount) bool {
	own, err := mountinfo.Read()
	if err != nil || generation.CountVolumes(own, m) > 0 {
		return true
	}
	f, err := os.Open("/proc/1/mountinfo")
	if err != nil {
		return false
	}
	defer f.Close()
	node, err := mountinfo.Parse(f)
	return err != nil || generation.CountVolumes(node, m) > 0
}

// isIdle reports whether a generation has neither pods nor uncommitted changes.
func isIdle(m mountinfo.Mount) bool {
	if hasPods(m) {
		return false
	}
	if !mountkeep.Served(m.Dev) {
		return true
	}
	// Under release 0.3.0, each pod's end has committed everything.
	status, err := mountkeep.ReadStatus(m.Dev, mountkeep.QueryBacklog)
	return errors.Is(err, os.ErrNotExist) || err == nil && len(status.Dirty) == 0
}

// unmountIf unmounts a generation if it is not pinned and satisfies may. Then, or if it was not
// mounted, it calls after with the generation's locks held. d is its daemon, or nil.
func (t table) unmountIf(number int, d *daemon, may func(mountinfo.Mount) bool, after func() error) error {
	for _, lock := range []func(int) (func(), error){t.ExcludePins, t.Lock} {
		unlock, err := lock(number)
		if err != nil {
			return err
		}
		defer unlock()
	}
	switch m, mounted, err := mountinfo.At(t.Point(number)); {
	case err != nil:
		return err
	case mounted && !may(m):
		return generation.ErrLocked
	case mounted:
		if err := unmount(m, d); err != nil {
			return err
		}
	}
	return after()
}

// retire is like unmountIf, and also deletes the generation's cache, certificate and record.
func (t table) retire(number int, d *daemon, may func(mountinfo.Mount) bool) error {
	unlock, err := t.LockTable()
	if err != nil {
		return err
	}
	defer unlock()
	s, _ := t.load(number) // Without its settings, only its cache stays.
	return t.unmountIf(number, d, may, func() error { return t.remove(number, s) })
}
