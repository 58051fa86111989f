package admincmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin/fsck"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

const fsckHelp = `Check each voter's metadata replica, and compare the stripe table with the shards on the
devices. Every stripe must have its shards, and every shard must belong to a stripe or to a
write in progress. The cluster may be in use: an apparent fault is rechecked several times.
The shards' contents are not read; "cfs admin scrub" does that.

A readable stripe that lacks shards on devices that are down, out or being backfilled has
reduced redundancy, which is not a fault. Nor is an unreachable server that is not a voter
and whose devices are all out.

After "cfs server recover" or "restore", no space is reclaimed until fsck has checked
everything and found all data readable. Until then, it also corrects the cluster map where
shards have moved to another device. It makes no other changes without --wait.

Exit status: 0 if the cluster is clean, 1 for faults or a failure, 2 for a usage error.`

// fsckCommand returns "cfs admin fsck".
func (f *adminFlags) fsckCommand() *cobra.Command {
	var opt fsck.Options
	cmd := f.command("fsck", "check that metadata, stripes and shards are consistent", 0, func(r *adminRun) error {
		if opt.Wait < 0 {
			return cli.Usage("--wait", "must not be negative")
		}
		opt.Progress = r.showProgress
		report, err := fsck.Run(r.ctx, r.Client, opt)
		if err != nil {
			return err
		}
		if err := r.Print(report, func(w io.Writer) error { return printFsck(w, report) }); err != nil {
			return err
		}
		return report.Err()
	})
	cmd.Long = fsckHelp
	cmd.Flags().BoolVar(&opt.ReleaseReclaim, "release-reclaim", false, "after a recovery, resume reclaim even if data is unreadable or was not checked")
	cmd.Flags().StringVar(&opt.Checkpoint, "checkpoint", "", "record progress in this `file`, and continue from it after an interruption")
	cmd.Flags().DurationVar(&opt.Wait, "wait", 0, "delete unreferenced shards and repeat the check until it is clean, for at most this long")
	return cmd
}

func printFsck(w io.Writer, r *fsck.Report) error {
	verdict := "clean"
	switch {
	case !r.Complete:
		verdict = fmt.Sprintf("not clean; stopped after %d faults", fsck.MaxFaults)
	case !r.Clean:
		verdict = "not clean"
	}
	t := cli.NewTable(w, "FSCK", verdict)
	t.Row("files", fmt.Sprintf("%s, %s, in %s", units.Count(r.Inodes, "inode"), units.Count(r.Extents, "extent"), units.Count(r.Replicas, "replica")))
	t.Row("stripes", fmt.Sprintf("%d, %s of data", r.Stripes, units.Format(r.DataBytes)))
	t.Row("shards", fmt.Sprintf("%d on %s, %d not yet committed", r.Shards, units.Count(r.Devices, "device"), r.Pending))
	if d := r.Reduced; d.Stripes > 0 {
		t.Row("reduced redundancy", fmt.Sprintf("%s, %s of data, up to %s unavailable per stripe",
			units.Count(d.Stripes, "stripe"), units.Format(d.DataBytes), units.Count(d.MostMissing, "shard")))
	}
	if r.Resumed {
		t.Row("resumed", "includes the results of an interrupted check")
	}
	if r.MovedSlots > 0 {
		t.Row("moved", units.Count(r.MovedSlots, "slot")+", to the devices that hold the shards")
	}
	switch r.Reclaim {
	case fsck.ReclaimReleased:
		t.Row("reclaim", "released: servers delete unreferenced shards again")
	case fsck.ReclaimHeld:
		t.Row("reclaim", `still held since the recovery: resolve the faults, or accept the loss with "cfs admin fsck --release-reclaim"`)
	}
	for _, note := range r.Notes {
		t.Row("skipped", note)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	var lines []string
	for _, f := range r.Faults {
		lines = append(lines, "", fmt.Sprintf("%s: %d", f.Kind.Description(), f.Count))
		for _, e := range f.Examples {
			lines = append(lines, "  "+e)
		}
		if len(f.Examples) == fsck.MaxExamples && f.Count > fsck.MaxExamples {
			lines = append(lines, fmt.Sprintf("  and %d more", f.Count-fsck.MaxExamples))
		}
	}
	return cli.PrintLines(w, lines...)
}
