package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// ScheduledDirs returns the first repl.MaxPeerSchedules directories that have a snapshot schedule.
func (r Replica) ScheduledDirs() (dirs []cfs.Ino) {
	r.t.Scan(schema.ScheduleKey(0, ""), []byte{schema.PrefixSnapshot, schema.SnapshotSchedule + 1}, func(k, _ []byte) bool {
		if dir := schema.InoAt(k, 2); len(dirs) == 0 || dirs[len(dirs)-1] != dir {
			dirs = append(dirs, dir)
		}
		return len(dirs) < repl.MaxPeerSchedules
	})
	return dirs
}

// MissingSchedules returns the paths of the directories that had a schedule at the peer when this
// site was promoted, and that no schedule covers here.
func MissingSchedules(r Reader) (paths []string, _ error) {
	t := inspect(r)
	if c := t.replicationConfig(); c.TookOver {
		for _, dir := range c.PeerSchedules {
			if path := t.path(dir); path != "" && !t.isScheduled(dir) {
				paths = append(paths, path)
			}
		}
	}
	return paths, t.Err()
}

// isScheduled reports whether the snapshots of a schedule contain a directory.
func (vw *view) isScheduled(dir cfs.Ino) bool {
	for range maxDepth {
		if vw.AnyKey(schema.ScheduleKey(dir, "")) {
			return true
		}
		n, ok := vw.inode(dir)
		if !ok || n.Scratch || dir == cfs.RootIno {
			break
		}
		dir = n.Parent
	}
	return false
}
