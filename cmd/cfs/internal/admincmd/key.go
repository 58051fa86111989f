package admincmd

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

const keyHelp = `Show or rotate the keys for encryption at rest.

Encryption starts by itself once every server runs with the same master key; see --master-key-file
in "cfs server --help". The leader then rewrites the existing data in the background.`

const keyRotateHelp = `Encrypt new data with a new data key, and rewrite existing data in the background, including that of
snapshots. The servers' --restripe-rate limits the speed. A key is deleted when no data is left under
it. Data that a backup retains keeps its key until the backup is removed.

To change the master key instead, restart each server with the new key and --previous-master-key-file.`

// keyCommand returns "cfs admin key".
func (f *adminFlags) keyCommand() *cobra.Command {
	var opt admin.Options
	status := f.command("status", "show the bytes under each key, and each server's master key", 0, func(r *adminRun) error {
		if opt.Wait {
			return r.printKeys(r.WaitForRotation(r.ctx, r.showProgress))
		}
		return r.printKeys(r.KeyStatus(r.ctx))
	})
	status.Aliases = []string{"list"}
	rotate := f.command("rotate", "switch to a new data key, and rewrite existing data with it", 0, func(r *adminRun) error {
		return r.printKeys(r.RotateKey(r.ctx, r.withProgress(opt)))
	})
	rotate.Long = keyRotateHelp
	cmd := &cobra.Command{Use: "key", Short: "show or rotate the keys for encryption at rest", Long: keyHelp}
	for _, sub := range []*cobra.Command{status, rotate} {
		sub.Flags().BoolVar(&opt.Wait, "wait", false, "wait until all files and snapshots are under the current key")
		cmd.AddCommand(sub)
	}
	return cmd
}

func (r *adminRun) printKeys(s *admin.KeyStatus, err error) error {
	if err != nil {
		return err
	}
	return r.Print(s, func(w io.Writer) error {
		if err := cli.PrintLines(w, append(keySummary(s), "")...); err != nil {
			return err
		}
		keys := cli.NewTable(w, "KEY", "STATE", "CREATED", "DATA", "ONLY IN BACKUPS", "STRIPES")
		for _, k := range s.Keys {
			state, created := "old", k.Created.Local().Format(time.DateTime)
			if k.ID == 0 {
				state, created = "plain text", "-"
			} else if k.Current {
				state = "current"
			}
			keys.Row(k.ID, state, created, units.Format(int64(k.Bytes)), units.Format(int64(k.BackupBytes)), k.Stripes)
		}
		if err := cmp.Or(keys.Flush(), cli.PrintLines(w, "")); err != nil {
			return err
		}
		servers := cli.NewTable(w, "NODE", "MASTER KEY", "METADATA")
		for _, v := range s.Servers {
			servers.Row(v.Node, cmp.Or(v.MasterKey, "-"), v.Metadata)
		}
		return servers.Flush()
	})
}

func keySummary(s *admin.KeyStatus) []string {
	if !s.Encrypted {
		lines := []string{"Encryption is off. It starts once every server has the same master key."}
		for _, b := range s.Blockers {
			lines = append(lines, "  "+b)
		}
		return lines
	}
	lines := []string{fmt.Sprintf("Encryption is on: data key %d, master key %s.", s.CurrentKey, s.MasterKey)}
	if s.Rotating {
		lines = append(lines, fmt.Sprintf(`%s of older data remain to be rewritten; "cfs admin key status --wait" waits for that.`, units.Format(int64(s.PendingBytes))))
	}
	if s.Stalled != "" {
		lines = append(lines, "The rewrite is waiting: "+s.Stalled+".")
	}
	for _, k := range s.Keys {
		switch {
		case k.Current || k.BackupStripes == 0:
		case k.ID == 0:
			lines = append(lines, "Backups retain data in plain text. To delete it, take a new backup and remove the older ones.")
		default:
			lines = append(lines, fmt.Sprintf("Backups retain data under key %d. To delete it, take a new backup and remove the older ones.", k.ID))
		}
	}
	for _, v := range s.Servers {
		if v.MasterKey != "" && v.MasterKey != s.MasterKey {
			return append(lines, fmt.Sprintf("The master key is being changed. Keep passing key %s as the previous one until every server has the new key.", s.MasterKey))
		}
	}
	return lines
}
