package admincmd

import (
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

// voterCommand returns "cfs admin voter".
func (f *adminFlags) voterCommand() *cobra.Command {
	var opt admin.Options
	cmd := &cobra.Command{Use: "voter", Short: "list, add, remove or replace Raft voters"}
	cmd.AddCommand(
		f.nodeChange("add NODE", "make a server a voter; it is a learner until it has caught up", 1,
			func(r *adminRun, ids []cfs.NodeID) (*admin.NodeChange, error) {
				return r.AddVoter(r.ctx, ids[0], r.withProgress(opt))
			}),
		f.nodeChange("replace OLD NEW", "make NEW a voter, then remove OLD from the voters", 2,
			func(r *adminRun, ids []cfs.NodeID) (*admin.NodeChange, error) {
				return r.ReplaceVoter(r.ctx, ids[0], ids[1], r.withProgress(opt))
			}),
		f.nodeChange("remove NODE", "remove a server from the voters; it keeps serving its devices", 1,
			func(r *adminRun, ids []cfs.NodeID) (*admin.NodeChange, error) {
				return r.RemoveVoter(r.ctx, ids[0], r.withProgress(opt))
			}),
	)
	for _, c := range cmd.Commands() {
		c.Flags().BoolVar(&opt.Wait, "wait", false, "wait until the change is complete")
		if c.Name() == "remove" {
			c.Flags().BoolVar(&opt.Force, "force", false, "remove it even if the remaining voters have no quorum")
		}
	}
	cmd.AddCommand(f.command("list", "list the voters and learners", 0, listVoters))
	return cmd
}

func listVoters(r *adminRun) error {
	s, err := r.Status(r.ctx)
	if err != nil {
		return err
	}
	s.Nodes = slices.DeleteFunc(s.Nodes, func(n admin.Node) bool { return !n.Voter && !n.Learner })
	return r.Print(nodesDoc(s), func(w io.Writer) error { return printNodes(w, s) })
}

// nodeCommand returns "cfs admin node".
func (f *adminFlags) nodeCommand() *cobra.Command {
	var opt admin.Options
	drain := f.nodeChange("drain NODE", "move the data of all of a server's devices to other servers", 1,
		func(r *adminRun, ids []cfs.NodeID) (*admin.NodeChange, error) {
			return r.DrainNode(r.ctx, ids[0], r.withProgress(opt))
		})
	drain.Flags().BoolVar(&opt.Force, "force", false, "drain it even if the other servers cannot provide the minimum redundancy")
	drain.Flags().BoolVar(&opt.Wait, "wait", false, "wait until the server holds no data")
	remove := f.nodeChange("remove NODE", "remove a server that is drained, stopped and not a voter", 1,
		func(r *adminRun, ids []cfs.NodeID) (*admin.NodeChange, error) { return r.RemoveNode(r.ctx, ids[0]) })
	okToStop := f.nodeChange("ok-to-stop NODE", "exit with 0 if the cluster keeps its quorum, reads and writes without a server", 1,
		func(r *adminRun, ids []cfs.NodeID) (*admin.NodeChange, error) {
			return r.OKToStop(r.ctx, ids[0])
		})
	var duration time.Duration
	maintenance := f.nodeChange("maintenance NODE --for DURATION", "move the leadership off a server, and hold off the rebuild of its data", 1,
		func(r *adminRun, ids []cfs.NodeID) (*admin.NodeChange, error) {
			return r.SetMaintenance(r.ctx, ids[0], duration, opt)
		})
	maintenance.Flags().DurationVar(&duration, "for", time.Hour, "how long the work may take; 0 ends the maintenance")
	maintenance.Flags().BoolVar(&opt.Force, "force", false, "start it even if the server is not safe to stop")
	cmd := &cobra.Command{Use: "node", Short: "list the servers, prepare one for planned work, or drain and remove it"}
	cmd.AddCommand(f.nodesCommand("list"), okToStop, maintenance, drain, remove)
	return cmd
}

// nodeChange returns a command whose arguments are all nodes.
func (f *adminFlags) nodeChange(use, short string, nargs int, change func(*adminRun, []cfs.NodeID) (*admin.NodeChange, error)) *cobra.Command {
	cmd := f.command(use, short, nargs, func(r *adminRun) error {
		var ids []cfs.NodeID
		for _, arg := range r.args {
			id, err := r.ResolveNode(r.ctx, arg)
			if err != nil {
				return err
			}
			ids = append(ids, id)
		}
		result, err := change(r, ids)
		if err != nil {
			return err
		}
		return r.PrintLine(result, result.Text)
	})
	cmd.Long = short + "\n\n" + `A node is given by its number or its host name, as "cfs admin nodes" shows them.`
	return cmd
}
