package admincmd

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

const backupHelp = `Write an encrypted backup of the cluster's metadata to a new file, while the cluster is in use.
With it, "cfs server restore" brings back a cluster that has lost every data directory. The data
of large files is not copied: it stays on the devices, even after it is overwritten or deleted,
until you run "cfs admin backup remove".

The cluster's master key encrypts the file. If there is none, the key comes from --key-file, or
else from FILE.key, which is created if it does not exist.

For backups on a schedule, see --backup-dir in "cfs server --help".`

// backupCommand returns "cfs admin backup".
func (f *adminFlags) backupCommand() *cobra.Command {
	var out string
	var opt admin.BackupOptions
	var cmd *cobra.Command
	cmd = f.command("backup --out FILE", "back up the metadata, and manage backups", 0, func(r *adminRun) error {
		if out == "-" {
			return cli.Usage("--out", "a backup cannot go to standard output, because it is verified after it is stored: name a file")
		}
		opt.Progress = r.showProgress
		b, err := r.CreateBackup(r.ctx, out, opt)
		if err != nil {
			return err
		}
		err = r.Print(b, func(w io.Writer) error {
			return cli.PrintLines(w,
				fmt.Sprintf("wrote backup %d to %s (%s), encrypted with %s", b.ID, b.Path, units.Format(b.Bytes), keyName(b.MasterKey, b.Fingerprint)),
				fmt.Sprintf(`Data that is overwritten or deleted from now on keeps its space until you run "cfs admin backup remove %d".`, b.ID))
		})
		if err != nil || b.KeyFile == "" {
			return err
		}
		return cli.PrintLines(cmd.ErrOrStderr(), "WARNING: the backup's key is in "+b.KeyFile+". A restore is impossible without it.",
			"Store it apart from the backup: the two together give full access to the cluster.")
	})
	cmd.Long = backupHelp
	cmd.Flags().StringVar(&out, "out", "", "the new `FILE`, outside the cluster")
	cmd.Flags().StringVar(&opt.KeyFile, "key-file", "", "`FILE` with 32 random bytes that encrypt the backup, if the cluster has no master key")
	_ = cmd.MarkFlagRequired("out") // It fails only for an unknown flag.
	var older bool
	remove := f.command("remove ID", "free the space that a backup retains; its file can then no longer be restored in full", 1, func(r *adminRun) error {
		id, err := strconv.ParseUint(r.args[0], 10, 64)
		if err != nil {
			return cli.Usage("", `invalid backup ID %q: want a number from "cfs admin backup list"`, r.args[0])
		}
		if older {
			removed, err := r.RemoveOlderBackups(r.ctx, id)
			return r.printMessage(fmt.Sprintf("removed %s; delete the files of manual ones", units.Count(len(removed), "backup")), err)
		}
		return r.printMessage(fmt.Sprintf("removed backup %d; delete its file", id), r.RemoveBackup(r.ctx, id))
	})
	remove.Flags().BoolVar(&older, "older", false, "also remove all older backups; refused unless a newer one is complete")
	cmd.AddCommand(f.command("list", "list the backups and the space that each retains", 0, listBackups), remove, f.backupVerifyCommand())
	return cmd
}

func keyName(master bool, fingerprint string) string {
	if master {
		return "master key " + fingerprint
	}
	return "backup key " + fingerprint
}

func listBackups(r *adminRun) error {
	list, err := r.Backups(r.ctx)
	if err != nil {
		return err
	}
	return cli.PrintTable(r.Output, "backups", list, []string{"ID", "CREATED", "KIND", "STATE", "RETAINS", "FILE"}, func(b admin.Backup) []any {
		kind := "manual"
		if b.Scheduled {
			kind = "scheduled"
		}
		return []any{b.ID, b.Created.Format(time.RFC3339), kind, b.State, units.Format(b.HeldBytes), b.Name}
	})
}

// backupSummary returns the line for "cfs admin status".
func backupSummary(s admin.BackupSummary) string {
	if s.Count == 0 {
		return "none"
	}
	return fmt.Sprintf("last %s; %s, retaining %s", age(s.LastNS), units.Count(s.Count, "backup"), units.Format(s.HeldBytes))
}

// VerifiedBackup is the result of "cfs admin backup verify".
type VerifiedBackup struct {
	admin.BackupFile
	Authenticated bool `json:"authenticated"` // false if there was no key
}

func (f *adminFlags) backupVerifyCommand() *cobra.Command {
	var keyFile string
	var masterKey cli.MasterKeyFlags
	cmd := &cobra.Command{
		Use:   "verify FILE",
		Short: "check a backup file, without contacting the cluster",
		Long: `Check a backup file's checksum. If its key is given, or is in FILE.key, also decrypt and
authenticate it. "cfs admin backup list" shows whether the cluster still retains its data.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ring, err := masterKey.Load(cmd.Context(), "")
			if err != nil {
				return err
			}
			file, err := backup.Open(args[0])
			if err != nil {
				return err
			}
			defer file.Close()
			key, err := file.FindKey(cmd.Context(), ring, keyFile)
			if err != nil && !errors.Is(err, backup.ErrNoKey) {
				return err
			}
			if err := file.Verify(cmd.Context(), key); err != nil {
				return err
			}
			v := VerifiedBackup{Authenticated: key != nil, BackupFile: admin.BackupFile{
				ID: file.ID, Path: args[0], Bytes: file.Size, ClusterID: file.ClusterID(), Created: time.Unix(0, file.CreatedNS).UTC().Truncate(time.Second),
				MasterKey: file.MasterKey, Fingerprint: file.Fingerprint.String(),
			}}
			if f.json {
				return cli.PrintJSON(cmd.OutOrStdout(), v)
			}
			result := "intact, and authenticated with %s"
			if !v.Authenticated {
				result = "checksum correct; not authenticated, because %s was not given"
			}
			return cli.PrintLines(cmd.OutOrStdout(), fmt.Sprintf("backup %d of cluster %s, taken %s: "+result,
				v.ID, printable.Quote(v.ClusterID), v.Created.Format(time.RFC3339), keyName(v.MasterKey, v.Fingerprint)))
		},
	}
	cmd.Flags().StringVar(&keyFile, "key-file", "", "`FILE` with the backup's key (default: the backup's path with .key appended)")
	masterKey.Add(cmd.Flags())
	return cmd
}
