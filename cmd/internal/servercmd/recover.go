package servercmd

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/node"
	"github.com/claudefs/claudefs/raftmeta"
)

// newRecover returns "server recover".
func newRecover(parent string) *cobra.Command {
	var dataDir string
	var yes bool
	var masterKey cli.MasterKeyFlags
	var opts raftmeta.RecoverOptions
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "make one surviving replica the only voter, after the loss of a majority",
		Long: `Makes the metadata replica of a stopped server the cluster's only voter. Use it only if a
majority of the voters is lost for good, and run it on one server only. The latest commits may
be lost.

Without --yes, the command explains the consequences, changes nothing and exits with status 2.
If it is interrupted, run it again.`,
		Example: "  " + parent + " recover --data-dir /var/lib/cfs --yes",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			survivor, err := node.OpenSurvivor(dataDir)
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, survivor.Close()) }()
			if survivor.MasterKeys, err = masterKey.Load(cmd.Context(), dataDir); err != nil {
				return err
			}
			warnRecovery(cmd.ErrOrStderr(), survivor)
			if !yes {
				return cli.Usage("--yes", "required to proceed; nothing was changed")
			}
			return runRecovery(cmd, survivor, opts)
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&dataDir, "data-dir", "", "data directory of the surviving voter")
	masterKey.Add(fl)
	fl.BoolVar(&yes, "yes", false, "accept that the latest commits may be lost")
	fl.BoolVar(&opts.Force, "force", false, "recover even if this replica predates another recovery; everything written since then is lost")
	fl.Uint32Var(&opts.After, "after", 0, "number `N` of the cluster's last recovery, if this server was down during it")
	_ = cmd.MarkFlagRequired("data-dir") // It fails only for an unknown flag.
	return cmd
}

func warnRecovery(w io.Writer, s *node.Survivor) {
	fmt.Fprintf(w, `WARNING: recovery makes node %d the only voter of cluster %q. It cannot be undone.
  - The latest commits may be lost, even if fsync acknowledged them: only changes that reached
    this replica survive.
  - The other voters are refused from now on. They rejoin with empty data directories and keep
    their devices.
  - All client sessions end, and unused tokens become invalid.
  - An encrypted cluster takes a new data key, and rewrites its data in the background.
  - The feature level becomes %d, the highest that this version supports (it is %d). Servers
    that do not support it cannot rejoin.
  - No space is reclaimed until you have run "cfs admin fsck".
This server knows of %d earlier recoveries. If it was down during a later one, add --after N, or the
other servers may ignore it. N is the number that the last recovery printed. It is also the highest
"recoveries" value in node.json in the other servers' data directories.
`, s.NodeID, s.ClusterID, cfs.MaxLevel, s.Level, s.Recoveries)
}

func runRecovery(cmd *cobra.Command, s *node.Survivor, opts raftmeta.RecoverOptions) error {
	log, err := cli.NewLogger(cmd.ErrOrStderr(), "warn")
	if err != nil {
		return err
	}
	done, err := s.Recover(opts, log)
	if errors.Is(err, raftmeta.ErrSuperseded) {
		return fmt.Errorf("%w: rejoin this server instead, or use --force if the recovered cluster has no replica left", err)
	}
	if err != nil {
		return err
	}
	token := ""
	if s.TLS {
		token = "\n     Add --token with a new token from \"cfs admin token create --role storage\"."
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), `Node %d is now the only voter. Its log was applied up to index %d.
This is recovery number %d. Note it: a later recovery may need it for --after. Next steps:
  1. Start this server as usual.
  2. Start each former voter with its usual flags, its devices and an empty data directory.
     If that directory has the file device.cfs, leave it there: it holds file data.%s
  3. Run "cfs admin voter add ID --wait" for each of them.
  4. Run "cfs admin fsck".
%s`, s.NodeID, done.LastIndex, done.Recoveries, token, securityReminder("in lost commits", done.Encrypted))
	return err
}
