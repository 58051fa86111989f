package servercmd

import (
	"github.com/spf13/cobra"
)

// defaultJoinDir is the data directory of a joining server that names none.
const defaultJoinDir = "/var/lib/cfs"

// newJoin returns "server join".
func newJoin(parent string) *cobra.Command {
	f := newFlags()
	cmd := &cobra.Command{
		Use:   "join",
		Short: "run a server that joins a cluster",
		Long: `Joins the cluster of --seed, and runs the server until SIGINT or SIGTERM.

While the cluster is forming, --token is the bootstrap secret of its first server: the one that it
was given, or else the content of the file bootstrap-token in its data directory. This server must
then be one of that server's --seed-nodes, and becomes a voter.

Afterwards, --token is a token from "cfs admin token create --role storage". The server then
stores data but does not vote. "cfs admin voter add" makes it a voter.

To restart the server, repeat the command or run "` + parent + ` --data-dir DIR".`,
		Example: `  cfs server join --seed storage-a-1 --token @/etc/claudefs/secret
  cfs server join --seed 10.0.0.1 --token @token --node-id 4 --data-dir /var/lib/cfs --device /dev/nvme0n1`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd) },
	}
	f.common(cmd, defaultJoinDir)
	cmd.Flag("token").Usage = "bootstrap secret while the cluster is forming, a storage token afterwards, or @FILE"
	_ = cmd.MarkFlagRequired("seed") // It fails only for an unknown flag.
	return cmd
}
