package admincmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

// scrubCommand returns "cfs admin scrub".
func (f *adminFlags) scrubCommand() *cobra.Command {
	var device string
	var opt admin.Options
	var cmd *cobra.Command
	cmd = f.command("scrub", "verify the checksums of all shards now, and repair damaged ones", 0, func(r *adminRun) (err error) {
		var id cfs.DeviceID
		if cmd.Flags().Changed("device") {
			if id, err = r.ResolveDevice(r.ctx, device); err != nil {
				return err
			}
		}
		result, err := r.Scrub(r.ctx, id, r.withProgress(opt))
		if err != nil {
			return err
		}
		if err := r.Print(result, func(w io.Writer) error { return printScrub(w, result) }); err != nil {
			return err
		}
		return scrubError(result, opt.Wait)
	})
	cmd.Flags().StringVar(&device, "device", "", "scrub only this device, NODE/SLOT")
	cmd.Flags().BoolVar(&opt.Wait, "wait", false, "wait until the scrub is complete, instead of printing the results so far")
	return cmd
}

func printScrub(w io.Writer, result *admin.ScrubResult) error {
	t := cli.NewTable(w, "DEVICE", "SCRUBBED", "SHARDS", "DAMAGED", "MISSING", "REPAIRED", "UNREPAIRED")
	for _, d := range result.Devices {
		r := d.Report
		t.Row(d.ID, scrubCell(r), r.Records, r.Damaged, r.Missing, r.Repaired, r.Unrepaired)
	}
	for _, n := range result.NotStarted {
		t.Row(fmt.Sprintf("%d/*", n.ID), "not started: "+n.Error)
	}
	return t.Flush()
}

// scrubError returns the error that sets the exit status. Damage counts only after a complete pass.
func scrubError(result *admin.ScrubResult, complete bool) error {
	var unrepaired uint64
	for _, d := range result.Devices {
		unrepaired += d.Report.Unrepaired
	}
	switch {
	case len(result.NotStarted) > 0:
		return cfs.Errorf("", cfs.Unavailable, "%s did not start the scrub", units.Count(len(result.NotStarted), "server"))
	case complete && unrepaired > 0:
		return cfs.Errorf("", cfs.Corrupt, "%s could not be repaired", units.Count(unrepaired, "shard"))
	}
	return nil
}
