package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os/user"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/mgmt"
)

const deletedHelp = `Show who has removed, replaced or renamed the files at or below PATH, the newest first. That includes
the renames of the directories above PATH. Only administrators may see this.

The removal of a tree is one row. Each row names the newest snapshot from before the change that has
the file, and a command that restores it without changing an existing file. A warning says what
that command cannot bring back.

"cfs mgmt" keeps the records for 30 days. A warning names each
time for which some are missing.

PATH need not exist. It is a path inside a local mount of the cluster, or else a path in the
cluster. Write cfs:/PATH to force the second meaning.`

// deletedCommand returns "cfs query deleted".
func (f *queryFlags) deletedCommand() *cobra.Command {
	var since time.Duration
	var limit int
	cmd := &cobra.Command{
		Use: "deleted PATH", Short: "show who has removed, replaced or renamed files, and how to restore them", Long: deletedHelp, Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case limit < 1:
				return cli.Usage("--limit", "invalid limit %d: must be at least 1", limit)
			case since <= 0 && c.Flags().Changed("since"):
				return cli.Usage("--since", "want a positive duration")
			}
			name, err := reportPath(args[0])
			if err != nil {
				return err
			}
			var found *mgmt.DeletedResult
			err = f.run(c, true, func(ctx context.Context, client *mgmt.Client) (_ *mgmt.Result, err error) {
				if found, err = client.Deleted(ctx, name, since, limit); err != nil {
					return nil, err
				}
				return deletedTable(found.Records), nil
			})
			if err == nil {
				warnOfMissingRecords(c.ErrOrStderr(), found)
			}
			return err
		},
	}
	cmd.Flags().DurationVar(&since, "since", 0, "show only the changes within this time, such as 12h (default 30d)")
	cmd.Flags().IntVar(&limit, "limit", 100, "number of rows")
	return cmd
}

func deletedTable(records []mgmt.DeletedRecord) *mgmt.Result {
	table := &mgmt.Result{}
	for name := range strings.FieldsSeq("time event type path new_path uid user client snapshot restore") {
		column := mgmt.Column{Name: name, Type: "VARCHAR"}
		if name == "uid" {
			column.Type = "UINTEGER"
		}
		table.Columns = append(table.Columns, column)
	}
	users := map[uint32]string{}
	for _, r := range records {
		var userName string
		if r.UID != nil {
			userName = cachedUserName(users, *r.UID)
		}
		var row []json.RawMessage
		for _, v := range []any{r.Time, r.Event, r.Type, r.Path, r.NewPath, r.UID, userName, r.Client, r.Snapshot, r.Restore} {
			if v == "" {
				v = nil
			}
			text, _ := json.Marshal(v) // These types always encode.
			row = append(row, text)
		}
		table.Rows = append(table.Rows, row)
	}
	return table
}

// cachedUserName returns the name that a user has on this machine, or "". known caches the results.
func cachedUserName(known map[uint32]string, uid uint32) string {
	if _, ok := known[uid]; !ok {
		known[uid] = ""
		if account, err := user.LookupId(fmt.Sprint(uid)); err == nil {
			known[uid] = account.Username
		}
	}
	return known[uid]
}

func warnOfMissingRecords(stderr io.Writer, found *mgmt.DeletedResult) {
	for _, r := range found.Records {
		if r.Warning != "" {
			fmt.Fprintf(stderr, "warning: %s: %s\n", printable.Quote(r.Path), printable.Escape(r.Warning))
		}
	}
	for _, g := range found.Gaps {
		fmt.Fprintf(stderr, "warning: records are missing from %s to %s: %s\n", g.From.Format(time.RFC3339), g.To.Format(time.RFC3339), printable.Escape(g.Reason))
	}
	if found.More {
		fmt.Fprintln(stderr, "note: there are older records: raise --limit, or give a path further down")
	}
}
