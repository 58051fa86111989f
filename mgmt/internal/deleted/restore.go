package deleted

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
)

// restoredSuffix names the restored copy of a file whose name another has taken.
const restoredSuffix = ".restored"

// maxRestoredNames bounds the search for a free name.
const maxRestoredNames = 16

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
			found := paths[cfs.Ino(rows[i].Ino)]
			if len(found) == 0 {
				continue
			}
			target, err := restoreTarget(ctx, cluster, &rows[i])
			if err != nil {
				return err
			}
			records[i].Snapshot, records[i].Restore = snapshotPath(&s), restoreCommand(&s, found, rows[i].rawPath(), target)
		}
	}
	return nil
}

// restoreTarget returns the record's path if that is free, or else a free one beside it. The files
// of a directory can be restored into another that has its name.
func restoreTarget(ctx context.Context, cluster *admin.Client, r *row) (string, error) {
	dir, name := path.Split(r.rawPath())
	target := r.rawPath()
	for n := range maxRestoredNames {
		attr, err := cluster.Lookup(ctx, target)
		if errors.Is(err, cfs.NotFound) || errors.Is(err, cfs.NotDir) || err == nil && attr.IsDir() && r.Type == "dir" {
			break
		} else if err != nil {
			return "", err
		}
		suffix := restoredSuffix
		if n > 0 {
			suffix += strconv.Itoa(n + 1)
		}
		target = dir + name[:min(len(name), cfs.MaxName-len(suffix))] + suffix
	}
	return target, nil
}

func snapshotPath(s *admin.Snapshot) string { return path.Join(s.Path, cfs.SnapshotsDirName, s.Name) }

// restorePrefix returns the command that restores from a snapshot, without its further arguments.
func restorePrefix(s *admin.Snapshot, flags string) string {
	if strings.HasPrefix(s.Name, "-") {
		flags += "-- "
	}
	return "cfs admin snapshot restore " + flags + printable.ShellWord("cfs:"+s.Path) + " " + printable.ShellWord(s.Name)
}

// restoreCommand returns the command that copies a file to target, given its paths in a snapshot
// and the one that it has lost. The command changes no existing file.
func restoreCommand(s *admin.Snapshot, paths []string, lost, target string) string {
	sub := paths[0]
	if i := slices.IndexFunc(paths, func(sub string) bool { return path.Join(s.Path, sub) == lost }); i >= 0 {
		sub = paths[i]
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
