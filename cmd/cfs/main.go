// Command cfs is ClaudeFS on the command line: servers, mounts, administration
// and the demo.
package main

import (
	"log"
	"os"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/cfs/internal/admincmd"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/servercmd"
	"github.com/claudefs/claudefs/fuse"
)

// programName is what this program is called unless it is a helper of mount(8).
const programName = "cfs"

func main() {
	if fuse.RunHelper() {
		return
	}
	if ran, err := restic.RunMountHelper(); err != nil {
		log.Fatal(err)
	} else if ran {
		return
	}
	if helper := newHelper(os.Args[0]); helper != nil {
		os.Exit(helperStatus(cli.Main(helper)))
	}
	os.Exit(cli.Main(newRoot()))
}

// newRoot returns the command tree.
func newRoot() *cobra.Command {
	root := &cobra.Command{Use: programName, Short: "a distributed POSIX file system for clusters of NVMe machines"}
	root.Long = `ClaudeFS is a distributed POSIX file system for clusters of NVMe machines.

A flag that is not on the command line is read from the environment, or else from
/etc/claudefs/*.toml. For example, --cache-ttl of "cfs mount" is CFS_MOUNT_CACHE_TTL,
CFS_CACHE_TTL, or the key cache-ttl in mount.toml.`
	root.AddCommand(servercmd.New("server"), newMountCmd(), newUmountCmd(), newCacheCmd(), newDoctorCmd(), newQuotaCmd(), newStatsCmd(), newLossesCmd(), newNFSCmd(), newSMBCmd(), newMgmtCmd(), admincmd.New(), admincmd.NewFileBackup(), newQueryCmd(), demoCommand())
	return root
}
