package admincmd

import (
	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

// deviceCommand returns "cfs admin device".
func (f *adminFlags) deviceCommand() *cobra.Command {
	var opt admin.Options
	node := cli.ID{Least: 1, Bits: 16}
	add := f.command("add PATH --node ID", "add a device to a server", 1, func(r *adminRun) error {
		id, err := r.ResolveNode(r.ctx, node.String())
		if cfs.KindOf(err) == cfs.Usage {
			return cli.Usage("--node", "%v", err)
		}
		if err != nil {
			return err
		}
		return r.printDeviceChange(r.AddDevice(r.ctx, id, r.args[0], r.withProgress(opt)))
	})
	add.Flags().Var(&node, "node", "number or host name (`ID`) of the server that has the device")
	_ = add.MarkFlagRequired("node") // It fails only for an unknown flag.
	remove := f.deviceChange("remove DEVICE", "move a device's data to other devices, or rebuild it if the device is lost", 1,
		func(r *adminRun, id cfs.DeviceID) (*admin.DeviceChange, error) {
			return r.RemoveDevice(r.ctx, id, r.withProgress(opt))
		})
	replace := f.deviceChange("replace DEVICE PATH", "add a device to the same server, then remove the old one", 2,
		func(r *adminRun, id cfs.DeviceID) (*admin.DeviceChange, error) {
			return r.ReplaceDevice(r.ctx, id, r.args[1], r.withProgress(opt))
		})
	const forceAdd, waitRemove = "format the new device even if it holds other data", "wait until the old device holds no data"
	flags := func(c *cobra.Command, force, wait string) {
		c.Flags().BoolVar(&opt.Force, "force", false, force)
		c.Flags().BoolVar(&opt.Wait, "wait", false, wait)
	}
	flags(add, forceAdd, "wait until rebalancing is complete")
	flags(remove, "remove it even if the other devices cannot provide the minimum redundancy", waitRemove)
	flags(replace, forceAdd, waitRemove)
	cmd := &cobra.Command{Use: "device", Short: "list, add, remove or replace devices"}
	cmd.AddCommand(f.devicesCommand("list"), add, remove, replace, f.deviceReclaimCommand())
	return cmd
}

// deviceReclaimCommand returns "cfs admin device reclaim".
func (f *adminFlags) deviceReclaimCommand() *cobra.Command {
	var confirmed bool
	cmd := f.deviceChange("reclaim DEVICE --yes", "let a stopped reclaim delete a device's unreferenced shards", 1,
		func(r *adminRun, id cfs.DeviceID) (*admin.DeviceChange, error) {
			if confirmed {
				return r.ResumeReclaim(r.ctx, id)
			}
			bytes, err := r.StoppedReclaim(r.ctx, id)
			if err != nil {
				return nil, err
			}
			return nil, cli.Usage("--yes", "required to permanently delete up to %s of shards on device %v", units.Format(bytes), id)
		})
	cmd.Long = `Reclaim stops if a large part of a device is missing from the stripe table without
matching deletes. That usually means the servers run on an old copy of their data
directories. Check this first: the command deletes those shards permanently.`
	cmd.Flags().BoolVar(&confirmed, "yes", false, "confirm that the shards may be deleted")
	return cmd
}

// deviceChange returns a command that changes the device named by its first argument.
func (f *adminFlags) deviceChange(use, short string, nargs int, change func(*adminRun, cfs.DeviceID) (*admin.DeviceChange, error)) *cobra.Command {
	return f.command(use, short, nargs, func(r *adminRun) error {
		id, err := r.ResolveDevice(r.ctx, r.args[0])
		if err != nil {
			return err
		}
		return r.printDeviceChange(change(r, id))
	})
}

func (r *adminRun) printDeviceChange(change *admin.DeviceChange, err error) error {
	if err != nil {
		return err
	}
	return r.PrintLine(change, change.Text)
}
