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
		listed := ListedSnapshot{*s, scratch.LeftOutOf(s)}
		return r.PrintLine(listed, created+describeLeftOut(listed.LeftOut))
	})
	remove := f.pathCommand("delete PATH NAME", "delete a snapshot; its space is freed in the background", 2, func(r *adminRun, dir string) error {
		s, err := r.DeleteSnapshot(r.ctx, dir, r.args[1])
		if err != nil {
			return err
		}
		return r.PrintLine(s, fmt.Sprintf("Deleted snapshot %q of %q.", s.Name, s.Path))
	})
	cmd := &cobra.Command{Use: "snapshot", Short: "take, restore and schedule snapshots"}
	cmd.AddCommand(create, remove, f.listCommand("list all snapshots, or those of PATH", listSnapshots), f.snapshotRestoreCommand(), f.scheduleCommand())
	return cmd
}

// ListedSnapshot is a result of "cfs admin snapshot create" and "list".
type ListedSnapshot struct {
	admin.Snapshot
	LeftOut []string `json:"left_out"` // scratch volumes
}

// describeLeftOut returns a sentence about scratch volumes with a space before it, or "".
func describeLeftOut(paths []string) string {
	if len(paths) == 0 {
		return ""
	}
	return fmt.Sprintf(" It leaves out %s: %s.", units.Count(len(paths), "scratch volume"), firstPaths(paths))
}

// firstPaths quotes the first few paths, and counts the others.
func firstPaths(paths []string) string {
	const shown = 3
	var quoted []string
	for _, name := range paths[:min(len(paths), shown)] {
		quoted = append(quoted, strconv.Quote(name))
	}
	if len(paths) > shown {
		quoted = append(quoted, fmt.Sprintf("and %d more", len(paths)-shown))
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
	listed := make([]ListedSnapshot, len(snapshots))
	for i := range snapshots {
		listed[i] = ListedSnapshot{snapshots[i], scratch.LeftOutOf(&snapshots[i])}
	}
	return cli.PrintTable(r.Output, "snapshots", listed, []string{"PATH", "NAME", "ID", "CREATED", "HELD", "SCHEDULE", "LEFT OUT"}, func(s ListedSnapshot) []any {
		return []any{s.Path, s.Name, s.ID, s.Created.Format(time.RFC3339), units.Format(s.HeldBytes), cmp.Or(s.Schedule, "-"), cmp.Or(firstPaths(s.LeftOut), "-")}
	})
}

// scheduleCommand returns "cfs admin snapshot schedule".
func (f *adminFlags) scheduleCommand() *cobra.Command {
	var every time.Duration
	var keep int
	set := f.pathCommand("set PATH NAME --every DURATION --keep N", "add or change a schedule", 2, func(r *adminRun, dir string) error {
		s := admin.Schedule{Path: dir, Name: r.args[1], Every: every, Keep: keep}
		if err := r.SetSchedule(r.ctx, s); err != nil {
			return err
		}
		return r.PrintLine(s, fmt.Sprintf("Schedule %q takes a snapshot of %q every %v, and keeps the newest %d.", s.Name, dir, every, keep))
	})
	set.Flags().DurationVar(&every, "every", 0, "interval between snapshots, such as 15m, 1h or 1d")
	set.Flags().IntVar(&keep, "keep", 0, "number of snapshots to keep; the schedule deletes its older ones")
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
	return cli.PrintTable(r.Output, "schedules", schedules, []string{"PATH", "NAME", "EVERY", "KEEP"}, func(s admin.Schedule) []any {
		return []any{s.Path, s.Name, s.Every, s.Keep}
	})
}
