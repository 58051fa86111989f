package deleted

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
)

// restoredSuffix names the restored copy of a file that another has replaced.
const restoredSuffix = ".restored"

// listSnapshots returns the snapshots that users can restore from, the newest first.
func listSnapshots(ctx context.Context, cluster *admin.Client) ([]admin.Snapshot, error) {
	all, err := cluster.Snapshots(ctx, "")
	all = slices.DeleteFunc(all, func(s admin.Snapshot) bool { return cfs.IsReplicationSchedule(s.Schedule) })
	slices.SortFunc(all, func(a, b admin.Snapshot) int { return cmp.Compare(b.ID, a.ID) })
	return all, err
}

// addSnapshots sets Snapshot and Restore in the records of the rows.
func addSnapshots(ctx context.Context, cluster *admin.Client, rows []row, records []Record) error {
	if len(rows) == 0 {
		return nil
	}
	snapshots, err := listSnapshots(ctx, cluster)
	if err != nil {
		return err
	}
	for _, s := range snapshots {
		var open []int
		var inos []cfs.Ino
		for i := range rows {
			if r := &rows[i]; records[i].Snapshot == "" && s.ID < r.Index && isBelow(path.Dir(r.rawPath()), s.Path) {
				open, inos = append(open, i), append(inos, cfs.Ino(r.Ino))
			}
		}
		paths, err := cluster.PathsInSnapshot(ctx, &s, inos)
		if err != nil && !errors.Is(err, cfs.Stale) { // Its schedule may just have deleted it.
			return err
		}
		for _, i := range open {
			if found := paths[cfs.Ino(rows[i].Ino)]; len(found) > 0 {
				records[i].Snapshot, records[i].Restore = snapshotPath(&s), restoreCommand(&s, found, &rows[i])
			}
		}
	}
	return nil
}

func snapshotPath(s *admin.Snapshot) string { return path.Join(s.Path, cfs.SnapshotsDirName, s.Name) }

// restorePrefix returns the command that restores from a snapshot, without its further arguments.
func restorePrefix(s *admin.Snapshot, flags string) string {
	if strings.HasPrefix(s.Name, "-") {
		flags += "-- "
	}
	return "cfs admin snapshot restore " + flags + printable.ShellWord("cfs:"+s.Path) + " " + printable.ShellWord(s.Name)
}

// restoreCommand returns the command that puts a file back, given its paths in a snapshot. The
// command changes no existing file.
func restoreCommand(s *admin.Snapshot, paths []string, r *row) string {
	target, sub := r.rawPath(), paths[0]
	if i := slices.IndexFunc(paths, func(sub string) bool { return path.Join(s.Path, sub) == target }); i >= 0 {
		sub = paths[i]
	}
	if r.Event == Replaced {
		target += restoredSuffix
	}
	var flags string
	if path.Join(s.Path, sub) != target {
		flags = "--to " + printable.ShellWord("cfs:"+target) + " "
	}
	if strings.HasPrefix(sub, "-") {
		sub = "./" + sub
	}
	return restorePrefix(s, flags) + " " + printable.ShellWord(sub)
}
