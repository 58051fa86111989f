package deleted

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
)

// listSnapshots returns the snapshots that users can restore from, the newest first.
func listSnapshots(ctx context.Context, cluster *admin.Client) ([]admin.Snapshot, error) {
	all, err := cluster.Snapshots(ctx, "")
	all = slices.DeleteFunc(all, func(s admin.Snapshot) bool { return cfs.IsReplicationSchedule(s.Schedule) })
	slices.SortFunc(all, func(a, b admin.Snapshot) int { return cmp.Compare(b.ID, a.ID) })
	return all, err
}

// addSnapshots sets Snapshot, Restore, Names and Warning in the records of the rows.
func addSnapshots(ctx context.Context, cluster *admin.Client, rows []match, records []Record) error {
	if len(rows) == 0 {
		return nil
	}
	for i, m := range rows {
		if m.tree != nil {
			records[i].Names = m.tree.names
		}
	}
	snapshots, err := listSnapshots(ctx, cluster)
	if err != nil {
		return err
	}
	for _, s := range snapshots {
		if err := addSnapshot(ctx, cluster, &s, rows, records, func(m *match) bool { return s.ID < m.firstIndex() }); err != nil {
			return err
		}
	}
	// Of the snapshots from within the removal of a tree, the oldest has the most.
	for _, s := range slices.Backward(snapshots) {
		if err := addSnapshot(ctx, cluster, &s, rows, records, takenDuring(&s)); err != nil {
			return err
		}
	}
	return warnOfNewerSnapshots(ctx, cluster, snapshots, rows, records)
}

// takenDuring returns a function that reports whether s was taken during the removal of a row's
// tree.
func takenDuring(s *admin.Snapshot) func(*match) bool {
	return func(m *match) bool { return m.firstIndex() <= s.ID && s.ID < m.Index }
}

// warnOfNewerSnapshots names the newest snapshot from within the removal of each tree, unless the
// record offers it. Writes have no records, so the tree's first removals may be unrelated to the
// rest, and its files may have changed in between. The snapshots must be sorted newest first.
func warnOfNewerSnapshots(ctx context.Context, cluster *admin.Client, snapshots []admin.Snapshot, rows []match, records []Record) error {
	newest := make([]Record, len(records))
	for _, s := range snapshots {
		if err := addSnapshot(ctx, cluster, &s, rows, newest, takenDuring(&s)); err != nil {
			return err
		}
	}
	for i := range records {
		r, newer := &records[i], newest[i].Snapshot
		if newer == "" || newer == r.Snapshot {
			continue
		}
		if r.Warning != "" {
			r.Warning += "; "
		}
		r.Warning += fmt.Sprintf("the snapshot %q may have newer contents, but lacks the names that were removed before it was taken", newer)
	}
	return nil
}

// firstIndex returns the log index at which the change began.
func (m *match) firstIndex() uint64 {
	if m.tree != nil {
		return m.tree.firstIndex
	}
	return m.Index
}

// addSnapshot offers a snapshot for the eligible rows that have none yet, if it has their files.
func addSnapshot(ctx context.Context, cluster *admin.Client, s *admin.Snapshot, rows []match, records []Record, eligible func(*match) bool) error {
	var open []int
	var inos []cfs.Ino
	for i := range rows {
		if m := &rows[i]; records[i].Snapshot == "" && eligible(m) && isBelow(path.Dir(m.rawPath()), s.Path) {
			open, inos = append(open, i), append(inos, cfs.Ino(m.Ino))
		}
	}
	paths, err := cluster.PathsInSnapshot(ctx, s, inos)
	for _, i := range open {
		if found := paths[cfs.Ino(rows[i].Ino)]; len(found) > 0 && err == nil {
			err = newUndo(cluster, s, &rows[i], found).describe(ctx, &records[i])
		}
	}
	if errors.Is(err, cfs.Stale) { // Its schedule has just deleted it.
		return nil
	}
	return err
}

func snapshotPath(s *admin.Snapshot) string { return path.Join(s.Path, cfs.SnapshotsDirName, s.Name) }

// restorePrefix returns the command that restores from a snapshot, without its further arguments.
func restorePrefix(s *admin.Snapshot, flags string) string {
	if strings.HasPrefix(s.Name, "-") {
		flags += "-- "
	}
	return "cfs admin snapshot restore " + flags + printable.ShellWord("cfs:"+s.Path) + " " + printable.ShellWord(s.Name)
}

// restoreCommand returns the command that copies the file sub of a snapshot to target. The command
// changes no existing file. It checks the target again, because permissions can change before it
// runs.
func restoreCommand(s *admin.Snapshot, sub, target string) string {
	var flags string
	if path.Join(s.Path, sub) != target {
		flags = "--check-access --to " + printable.ShellWord("cfs:"+target) + " "
	}
	if strings.HasPrefix(sub, "-") {
		sub = "./" + sub
	}
	return restorePrefix(s, flags) + " " + printable.ShellWord(sub)
}
