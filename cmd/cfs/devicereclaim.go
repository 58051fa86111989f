package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// deviceReclaimCommand is `cfs admin device reclaim`.
func (f *adminFlags) deviceReclaimCommand() *cobra.Command {
	var confirmed bool
	cmd := f.command("reclaim DEVICE --yes", "let a stopped reclaim delete a device's unreferenced shards", cobra.ExactArgs(1),
		func(c *cobra.Command, cc *conn, args []string) error {
			return f.deviceReclaim(c, cc, args[0], confirmed)
		})
	cmd.Long = `Reclaim stops if a large part of a device is missing from the stripe table without
matching deletes. That usually means the servers run on an old copy of their data
directories. Check this first: the command deletes those shards permanently.`
	cmd.Flags().BoolVar(&confirmed, "yes", false, "confirm that the shards may be deleted")
	return cmd
}

func (f *adminFlags) deviceReclaim(c *cobra.Command, cc *conn, name string, confirmed bool) error {
	id, s, err := known(c, cc, name)
	if err != nil {
		return err
	}
	n, err := s.node(id.Node())
	if err != nil {
		return err
	}
	server := cc.inspectNode(c.Context(), *n)
	if server.err != nil {
		return server.err
	}
	var stopped uint64
	for _, d := range server.reply.Devices {
		if cfs.DeviceID(d.Id) == id {
			stopped = d.ReclaimStoppedBytes
		}
	}
	switch {
	case stopped == 0:
		return cfs.Errorf("", cfs.Invalid, "reclaim has not stopped on device %v", id)
	case !confirmed:
		return cli.Usage("--yes", "required to permanently delete up to %s of shards on device %v", cli.Size(stopped), id)
	}
	req := &wirepb.Admin{Verb: uint32(wire.VerbReconcile), Device: uint32(id), Force: true}
	if err := cc.ask(c.Context(), n.Addr, wire.OpAdmin, req, &wirepb.AdminReply{}); err != nil {
		return err
	}
	return f.printChange(c, &changeDoc{Device: id.String(), Ended: true, Text: fmt.Sprintf("Reclaim on device %v has finished.", id)})
}
