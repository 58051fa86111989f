package admincmd

import (
	"io"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
)

const sharedWritesHelp = `Set when a write becomes durable if another mount has the file open.

  buffered   like other writes: at fsync, close or unlock, or within seconds
  immediate  before the write returns, which makes small writes much slower

Every later read sees the write in both modes. With "buffered", a mount that dies
loses its uncommitted writes, and delays the file's readers for up to 10 s.

The command returns when all connected mounts follow the mode and have committed.`

// sharedWritesCommand returns "cfs admin shared-writes".
func (f *adminFlags) sharedWritesCommand() *cobra.Command {
	set := f.command("set buffered|immediate", "set when writes to shared files are committed", 1, func(r *adminRun) error {
		if err := r.SetSharedWrites(r.ctx, r.args[0]); err != nil {
			return err
		}
		return showSharedWrites(r)
	})
	set.Long = sharedWritesHelp
	cmd := f.command("shared-writes", "show or set when writes to shared files are committed", 0, showSharedWrites)
	cmd.AddCommand(f.command("show", "show when writes to shared files are committed", 0, showSharedWrites), set)
	return cmd
}

func showSharedWrites(r *adminRun) error {
	s, err := r.SharedWrites(r.ctx)
	if err != nil {
		return err
	}
	return r.Print(s, func(w io.Writer) error {
		t := cli.NewTable(w, "mode", s.Mode)
		if !s.CanBuffer {
			t.Row("hint", `"buffered" is available after "cfs admin upgrade finish"`)
		}
		return t.Flush()
	})
}
