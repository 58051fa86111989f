package admincmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
)

const redundancyHelp = `Set the minimum redundancy of new data. Writes wait while the live devices cannot provide it.

  auto         what the installed hardware allows; rises when hardware is added
  two-devices  survive any node or any two devices
  node         survive any node
  device       survive any device
  none         write without redundancy if nothing better is possible

The cluster always uses the best layout that it can, and restripes existing data in the background.`

// redundancyCommand returns "cfs admin redundancy".
func (f *adminFlags) redundancyCommand() *cobra.Command {
	set := f.command("set auto|two-devices|node|device|none", "set the minimum redundancy", 1, func(r *adminRun) error {
		if err := r.SetRedundancy(r.ctx, r.args[0]); err != nil {
			return err
		}
		return showRedundancy(r)
	})
	set.Long = redundancyHelp
	cmd := &cobra.Command{Use: "redundancy", Short: "show or set the minimum redundancy"}
	cmd.AddCommand(f.command("show", "show the minimum redundancy and the layout", 0, showRedundancy), set)
	return cmd
}

func showRedundancy(r *adminRun) error {
	d, err := r.Redundancy(r.ctx)
	if err != nil {
		return err
	}
	return r.Print(d, func(w io.Writer) error {
		minimum := d.Minimum
		if d.Automatic {
			minimum += " (automatic)"
		}
		t := cli.NewTable(w, "minimum", minimum)
		t.Row("layout", d.Layout)
		if d.Blocked != "" {
			t.Row("writes", "blocked: "+d.Blocked)
		}
		if d.AutoGeometry != "" {
			t.Row("hint", fmt.Sprintf(`"cfs admin redundancy set auto" would store data as %s`, d.AutoGeometry))
		}
		return t.Flush()
	})
}
