package admincmd

import "github.com/spf13/cobra"

const clockResetHelp = `Set the cluster's state back to the time of the voters' clocks. Correct those first.

The state's time never falls by itself, so it stays ahead after most clocks were ahead. Until
the reset, changes are dated in the future, new tokens are refused, and nothing is deleted by age.

Tokens keep the lifetime that they had left. The dates of snapshots and metadata backups are
clamped, and those of files stay.`

// clockCommand returns "cfs admin clock".
func (f *adminFlags) clockCommand() *cobra.Command {
	reset := f.command("reset", "set the cluster's time back after its clocks were ahead", 0, func(r *adminRun) error {
		return r.printMessage(r.ResetClock(r.ctx))
	})
	reset.Long = clockResetHelp
	cmd := &cobra.Command{Use: "clock", Short: "recover from wrong clocks"}
	cmd.AddCommand(reset)
	return cmd
}
