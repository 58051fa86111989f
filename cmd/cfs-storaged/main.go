// Command cfs-storaged runs one ClaudeFS server, the same as `cfs server`, and
// checks or formats a device that no server has open.
package main

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/servercmd"
)

func main() {
	os.Exit(cli.Main(newRoot()))
}

// newRoot returns the command tree.
func newRoot() *cobra.Command {
	root := servercmd.New("cfs-storaged")
	for _, cmd := range []*cobra.Command{fsckCommand(), formatCommand()} {
		cli.SetScope(cmd, "storaged."+cmd.Name())
		root.AddCommand(cmd)
	}
	return root
}
