package admincmd

import (
	"cmp"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

// sessionsCommand returns "cfs admin sessions" or "cfs admin session list".
func (f *adminFlags) sessionsCommand(name string) *cobra.Command {
	return f.command(name, "list the clients' sessions, with their leases, open files and locks", 0, func(r *adminRun) error {
		sessions, err := r.Sessions(r.ctx)
		if err != nil {
			return err
		}
		titles := []string{"SESSION", "NAME", "OPENED", "LAST SEEN", "LEASES", "OPEN", "LOCKS", "UNLINKED", "REPLIES", "FLOOR", "KEY"}
		return cli.PrintTable(r.Output, "sessions", sessions, titles, func(s admin.Session) []any {
			seen := units.FormatDuration((time.Duration(s.SilentMS) * time.Millisecond).Round(100*time.Millisecond)) + " ago"
			return []any{uint64(s.ID), s.Name, age(s.OpenedNS), seen, s.Leases, s.Opens, s.Locks, s.Holds, s.Replies, s.Floor, cmp.Or(s.Key, "-")}
		})
	})
}

// sessionCommand returns "cfs admin session".
func (f *adminFlags) sessionCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "session", Short: "list or end the clients' sessions"}
	cmd.AddCommand(f.sessionsCommand("list"))
	cmd.AddCommand(f.command("expire ID", "end a session and release its locks; takes up to 8 s", 1, func(r *adminRun) error {
		id, err := strconv.ParseUint(r.args[0], 10, 64)
		if err != nil || id == 0 {
			return cli.Usage("", `invalid session %q: want a number, as shown by "cfs admin sessions"`, r.args[0])
		}
		return r.printMessage(r.ExpireSession(r.ctx, cfs.SessionID(id)))
	}))
	return cmd
}
