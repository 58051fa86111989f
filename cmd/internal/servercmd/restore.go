package servercmd

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/node"
)

// addBackupSchedule adds the flags for scheduled backups.
func (f *flags) addBackupSchedule(fl *pflag.FlagSet) {
	b := &f.cfg.Backups
	fl.StringVar(&b.Dir, "backup-dir", "", "write scheduled metadata backups to this existing `DIR`, which must outlive the data directories")
	fl.DurationVar(&b.Every, "backup-every", 0, fmt.Sprintf("interval between scheduled backups (default %v)", units.FormatDuration(node.DefaultBackupEvery)))
	fl.IntVar(&b.Keep, "backup-keep", 0, fmt.Sprintf("scheduled backups that the cluster keeps (default %d)", node.DefaultBackupKeep))
	fl.BoolVar(&b.GiveWay, "backup-give-way", false, "if less than an eighth of the space is free, take a new backup and remove the older scheduled ones")
	fl.StringVar(&b.KeyFile, "backup-key-file", "", "`FILE` with 32 random bytes that encrypt scheduled backups, if there is no master key")
}

// newRestore returns "server restore".
func newRestore(parent string) *cobra.Command {
	cfg := node.RestoreConfig{UseDefaults: true}
	var masterKey cli.MasterKeyFlags
	nodeID := cli.ID{Least: 1, Bits: 16}
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "restore the metadata from a backup, after the loss of every data directory",
		Long: `Creates a server's data directory from a file of "cfs admin backup". That server becomes the
only voter, and the others rejoin it with their old devices. Everything written since the backup
is lost. If any voter's data directory is left, use "recover" instead.

Stop all servers first. Then run this on one of them, as the user that the server runs as. The
backup is verified before anything is changed.`,
		Example: "  " + parent + " restore --from /backup/lab.cfsbackup --data-dir /var/lib/cfs --device /dev/nvme0n1",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			cfg.NodeID, cfg.NodeName = cfs.NodeID(nodeID.Number), nodeID.Name
			if cfg.Logger, err = cli.NewLogger(cmd.ErrOrStderr(), "warn"); err != nil {
				return err
			}
			if cfg.MasterKeys, err = masterKey.Load(cmd.Context(), cfg.DataDir); err != nil {
				return err
			}
			progress := cli.NewProgress(cmd.ErrOrStderr())
			progress.Show("verifying and loading the backup")
			done, err := node.Restore(cmd.Context(), cfg)
			if progress.Clear(); err != nil {
				return err
			}
			return printRestored(cmd.OutOrStdout(), done)
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&cfg.From, "from", "", "the backup `FILE`")
	fl.StringVar(&cfg.DataDir, "data-dir", "", "the new data directory, which must be empty or absent")
	fl.StringSliceVar(&cfg.Devices, "device", nil, "this server's old devices, to check them against the backup (recommended)")
	fl.Var(&nodeID, "node-id", "name or number (`ID`) of this server (default: that of its devices, or else of the first voter)")
	fl.StringVar(&cfg.ClusterID, "cluster-id", "", "refuse a backup of a cluster with another name")
	fl.StringVar(&cfg.KeyFile, "key-file", "", "`FILE` with the key of a backup without a master key (default: the backup's path with .key appended)")
	masterKey.Add(fl)
	fl.Uint32Var(&cfg.After, "after", 0, "number `N` of the cluster's last recovery or restore, if that followed the backup")
	_ = cmd.MarkFlagRequired("from") // It fails only for an unknown flag.
	_ = cmd.MarkFlagRequired("data-dir")
	return cmd
}

func printRestored(w io.Writer, r *node.Restored) error {
	steps := []string{fmt.Sprintf("Start this server, node %d, with its usual flags and devices.", r.NodeID)}
	if len(r.Others) > 0 {
		var others []string
		for _, n := range r.Others {
			others = append(others, fmt.Sprint(n.ID))
		}
		rejoin := fmt.Sprintf("Do not restore the other servers (node %s). Start each with its usual flags, its devices and\n     an empty data directory. If that has the file device.cfs, leave it there: it holds file data.", strings.Join(others, ", "))
		if r.TLS {
			rejoin += "\n     Add --token with a new token from \"cfs admin token create --role storage\"."
		}
		steps = append(steps, rejoin, `Run "cfs admin voter add ID --wait" for each former voter.`)
	}
	steps = append(steps, `Run "cfs admin fsck --wait 1m". No space is reclaimed until then.`,
		"Remount the clients, and take a new backup.")
	text := fmt.Sprintf(`Restored cluster %q to backup %d of %s. Node %d is now the only voter.
This is recovery number %d. Note it: a later restore or recovery may need it for --after. Next steps:
`, r.ClusterID, r.BackupID, r.BackupTime.UTC().Format(time.RFC3339), r.NodeID, r.Recoveries)
	for i, step := range steps {
		text += fmt.Sprintf("  %d. %s\n", i+1, step)
	}
	_, err := io.WriteString(w, text+securityReminder("since the backup", r.Encrypted))
	return err
}

// securityReminder describes what the loss of recent history means for access and encryption.
func securityReminder(when string, encrypted bool) string {
	text := "WARNING: revocations " + when + ` are undone. Repeat them as soon as the server runs:
  - certificates, also of removed servers: "cfs admin identity list", then "cfs admin revoke"
  - S3 access keys: "cfs admin s3key list", then "cfs admin s3key remove"
  - file permissions, ACLs and bucket policies
`
	if encrypted {
		text += `This command rotates the data key. Existing data is rewritten in the background, and takes twice
its space while an older backup retains it: see "cfs admin key status".
`
	}
	return text
}
