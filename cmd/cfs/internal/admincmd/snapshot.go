package admincmd

import (
	"cmp"
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

// snapshotCommand returns "cfs admin snapshot".
func (f *adminFlags) snapshotCommand() *cobra.Command {
	create := f.pathCommand("create PATH NAME", "take a snapshot of a directory; read it at PATH/.snapshots/NAME", 2, func(r *adminRun, dir string) error {
		s, err := r.CreateSnapshot(r.ctx, dir, r.args[1])
		if err != nil {
			return err
		}
		created := fmt.Sprintf("Created snapshot %q.", path.Join(s.Path, cfs.SnapshotsDirName, s.Name))
		scratch, err := r.ScratchVolumes(r.ctx)
		if err != nil {
			return fmt.Errorf("created the snapshot, but cannot list the scratch volumes: %w", err)
		}
		listed := ListedSnapshot{*s, scratch.LeftOutOf(s), admin.MountedSnapshots{}.Of(s)}
		return r.PrintLine(listed, created+describeLeftOut(listed.LeftOut))
	})
	remove := f.pathCommand("delete PATH NAME", "delete a snapshot; its space is freed in the background", 2, func(r *adminRun, dir string) error {
		mounted, err := r.MountedSnapshots(r.ctx)
		if err != nil {
			return err
		}
		s, err := r.DeleteSnapshot(r.ctx, dir, r.args[1])
		if err != nil {
			return err
		}
		deleted, text := DeletedSnapshot{*s, mounted.Of(s)}, fmt.Sprintf("Deleted snapshot %q of %q.", s.Name, s.Path)
		if n := deleted.Mounts.Count; n > 0 {
			text += fmt.Sprintf(" Reads now fail on %s: %s.", units.Count(n, "mount"), firstOf(deleted.Mounts.Clients, n))
		}
		return r.PrintLine(deleted, text)
	})
	cmd := &cobra.Command{Use: "snapshot", Short: "take, restore and schedule snapshots"}
	cmd.AddCommand(create, remove, f.listCommand("list all snapshots, or those of PATH", listSnapshots), f.snapshotRestoreCommand(), f.scheduleCommand())
	return cmd
}

// ListedSnapshot is a result of "cfs admin snapshot create" and "list".
type ListedSnapshot struct {
	admin.Snapshot
	LeftOut []string             `json:"left_out"` // scratch volumes
	Mounts  admin.SnapshotMounts `json:"mounts"`
}

// DeletedSnapshot is the result of "cfs admin snapshot delete".
type DeletedSnapshot struct {
	admin.Snapshot
	Mounts admin.SnapshotMounts `json:"mounts"`
}

// describeLeftOut returns a sentence about scratch volumes with a space before it, or "".
func describeLeftOut(paths []string) string {
	if len(paths) == 0 {
		return ""
	}
	return fmt.Sprintf(" It leaves out %s: %s.", units.Count(len(paths), "scratch volume"), firstPaths(paths))
}

// firstPaths quotes the first few paths, and counts the others.
func firstPaths(paths []string) string { return firstOf(paths, len(paths)) }

// firstOf is like firstPaths for the start of a longer list.
func firstOf(names []string, total int) string {
	const shown = 3
	var quoted []string
	for _, name := range names[:min(len(names), shown)] {
		quoted = append(quoted, strconv.Quote(name))
	}
	if total > len(quoted) {
		quoted = append(quoted, fmt.Sprintf("and %d more", total-len(quoted)))
	}
	return strings.Join(quoted, ", ")
}

func listSnapshots(r *adminRun, dir string) error {
	snapshots, err := r.Snapshots(r.ctx, dir)
	if err != nil {
		return err
	}
	scratch, err := r.ScratchVolumes(r.ctx)
	if err != nil {
		return err
	}
	mounted, err := r.MountedSnapshots(r.ctx)
	if err != nil {
		return err
	}
	listed := make([]ListedSnapshot, len(snapshots))
	for i := range snapshots {
		listed[i] = ListedSnapshot{snapshots[i], scratch.LeftOutOf(&snapshots[i]), mounted.Of(&snapshots[i])}
	}
	return cli.PrintTable(r.Output, "snapshots", listed, []string{"PATH", "NAME", "ID", "CREATED", "HELD", "SCHEDULE", "LEFT OUT", "MOUNTS"}, func(s ListedSnapshot) []any {
		return []any{
			s.Path, s.Name, s.ID, s.Created.Format(time.RFC3339), units.Format(s.HeldBytes), cmp.Or(s.Schedule, "-"), cmp.Or(firstPaths(s.LeftOut), "-"),
			cmp.Or(firstOf(s.Mounts.Clients, s.Mounts.Count), "-"),
		}
	})
}

// scheduleCommand returns "cfs admin snapshot schedule".
func (f *adminFlags) scheduleCommand() *cobra.Command {
	var every, mountedLimit time.Duration
	var keep int
	set := f.pathCommand("set PATH NAME --every DURATION --keep N", "add or change a schedule", 2, func(r *adminRun, dir string) error {
		s := admin.Schedule{Path: dir, Name: r.args[1], Every: every, Keep: keep, MountedLimit: mountedLimit}
		if mountedLimit <= 0 {
			return cli.Usage("--mounted-limit", "want a positive duration")
		} else if mountedLimit == cfs.DefaultMountedLimit { // An older cluster refuses any other.
			s.MountedLimit = 0
		}
		if err := r.SetSchedule(r.ctx, s); err != nil {
			return err
		}
		return r.PrintLine(s, fmt.Sprintf("Schedule %q takes a snapshot of %q every %v, and keeps the newest %d.", s.Name, dir, units.FormatDuration(every), keep))
	})
	set.Flags().DurationVar(&every, "every", 0, "interval between snapshots, such as 15m, 1h or 1d")
	set.Flags().IntVar(&keep, "keep", 0, "number of snapshots to keep; the schedule deletes its older ones")
	set.Flags().DurationVar(&mountedLimit, "mounted-limit", cfs.DefaultMountedLimit, "how long an older snapshot stays while it is mounted")
	_ = set.MarkFlagRequired("every") // It fails only for an unknown flag.
	_ = set.MarkFlagRequired("keep")
	remove := f.pathCommand("remove PATH NAME", "remove a schedule; its snapshots stay", 2, func(r *adminRun, dir string) error {
		return r.printMessage(fmt.Sprintf("Removed schedule %q of %q. Its snapshots stay.", r.args[1], dir), r.RemoveSchedule(r.ctx, dir, r.args[1]))
	})
	cmd := f.command("schedule", "take snapshots at an interval; without a command, list the schedules", 0, func(r *adminRun) error {
		return listSchedules(r, "")
	})
	cmd.AddCommand(set, f.listCommand("list all schedules, or those of PATH", listSchedules), remove)
	return cmd
}

func listSchedules(r *adminRun, dir string) error {
	schedules, err := r.Schedules(r.ctx, dir)
	if err != nil {
		return err
	}
	return cli.PrintTable(r.Output, "schedules", schedules, []string{"PATH", "NAME", "EVERY", "KEEP", "MOUNTED LIMIT"}, func(s admin.Schedule) []any {
		return []any{s.Path, s.Name, units.FormatDuration(s.Every), s.Keep, units.FormatDuration(cmp.Or(s.MountedLimit, cfs.DefaultMountedLimit))}
	})
}
