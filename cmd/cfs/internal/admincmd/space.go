package admincmd

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

const spaceHelp = `Show what holds the space that the devices use, and what each action would free. Data with several
holders counts for the first in the table. Files that are stored in the metadata use no device.

The remainder is the shards that are being written, moved or deleted, and the changes since the
count. It is negative while shards are missing.

The leader counts in the background, which takes minutes on a large cluster. If --wait passes
first, the command shows the previous count, and the new one continues.`

// spaceCommand returns "cfs admin space".
func (f *adminFlags) spaceCommand() *cobra.Command {
	var wait time.Duration
	cmd := f.command("space", "show what holds the space, and what would free it", 0, func(r *adminRun) error {
		if wait < 0 {
			return cli.Usage("--wait", "must not be negative")
		}
		a, err := r.SpaceAccount(r.ctx, admin.SpaceOptions{Wait: wait, Progress: r.showProgress})
		if err != nil {
			return err
		}
		return r.Print(a, func(w io.Writer) error { return printSpace(w, a) })
	})
	cmd.Long = spaceHelp
	cmd.Flags().DurationVar(&wait, "wait", 30*time.Second, "how long to wait for a new count")
	return cmd
}

func printSpace(w io.Writer, a *admin.SpaceAccount) error {
	t := cli.NewTable(w, "HELD BY", "SIZE")
	for _, p := range a.Parts {
		t.Row(p.Title, formatKnown(p.Bytes))
	}
	t.Row("total on the devices", formatKnown(a.DeviceBytes))
	if err := t.Flush(); err != nil {
		return err
	}
	lines := []string{"", fmt.Sprintf("%s of %s is free for file data. %s", units.Format(a.FreeBytes), units.Format(a.TotalBytes), describeCount(a))}
	for _, action := range a.Actions {
		frees := "all of it"
		if action.FreesBytes < action.HeldBytes {
			frees = units.Format(action.FreesBytes) + "; other snapshots, backups or packs keep the rest"
		}
		lines = append(lines, "", fmt.Sprintf("%s: %s", action.Holder, units.Format(action.HeldBytes)),
			"  action  "+action.Step, "  frees   "+frees)
	}
	return cli.PrintLines(w, lines...)
}

func formatKnown[T int64 | uint64](bytes *T) string {
	switch {
	case bytes == nil:
		return "unknown"
	case *bytes < 0:
		return "-" + units.Format(-*bytes)
	}
	return units.Format(*bytes)
}

func describeCount(a *admin.SpaceAccount) string {
	text := "No count is complete yet."
	if a.CountedNS != 0 {
		text = "Counted " + age(a.CountedNS) + "."
	}
	if a.Estimated {
		text += " The first five sizes are estimates from a sample."
	}
	if a.Deleting {
		text += " Deletions are in progress."
	}
	if a.CountingPercent != nil {
		text += fmt.Sprintf(" A new count is %.0f%% done.", *a.CountingPercent)
	}
	return text
}
