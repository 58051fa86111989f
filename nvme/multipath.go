package nvme

import (
	"os"
	"path/filepath"
	"slices"
	"time"
)

// pathPoll is the pause between two tries of a command while a controller is recovering.
const pathPoll = 50 * time.Millisecond

// recoveringStates are those of a controller that the kernel will bring back, or else delete.
var recoveringStates = []string{"new", "resetting", "connecting"}

// subsystemDir is the sysfs directory of an NVMe subsystem, or "" for a drive without multipath.
//
// The character device of a drive with multipath belongs to the subsystem. While no controller is
// live, it fails each command with EINVAL, whereas the block device would queue it.
type subsystemDir string

// subsystemOf returns the subsystem that owns the character device with the given number.
func (s sysfs) subsystemOf(number uint64) subsystemDir {
	dir, err := s.device("char", number)
	if err != nil || linkName(filepath.Dir(dir), "subsystem") != "nvme-subsystem" {
		return ""
	}
	return subsystemDir(filepath.Dir(dir))
}

// recovering reports whether a controller of the subsystem is resetting or connecting.
func (s subsystemDir) recovering() bool {
	if s == "" {
		return false
	}
	entries, _ := os.ReadDir(string(s)) // It is gone with its last controller.
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		return slices.Contains(recoveringStates, text(string(s), filepath.Join(e.Name(), "state")))
	})
}
