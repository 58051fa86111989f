package admincmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// upgradeCommand returns "cfs admin upgrade".
func (f *adminFlags) upgradeCommand() *cobra.Command {
	status := f.command("status", "show the feature level and each server's version", 0, func(r *adminRun) error {
		s, err := r.UpgradeStatus(r.ctx)
		if err != nil {
			return err
		}
		return r.Print(s, func(w io.Writer) error { return printUpgrade(w, s) })
	})
	finish := f.command("finish", "raise the feature level; older servers cannot run afterwards", 0, func(r *adminRun) error {
		result, err := r.FinishUpgrade(r.ctx)
		if err != nil {
			return err
		}
		return r.PrintLine(result, result.Text)
	})
	cmd := &cobra.Command{Use: "upgrade", Short: "show or finish a rolling upgrade"}
	cmd.AddCommand(status, finish)
	return cmd
}

func printUpgrade(w io.Writer, s *admin.UpgradeStatus) error {
	lines := []string{fmt.Sprintf("Feature level %d. ", s.Level)}
	switch {
	case s.Ready:
		lines[0] += fmt.Sprintf(`Every server supports level %d: run "cfs admin upgrade finish". Until then you can roll back.`, s.Target)
	case s.Target == s.Level:
		lines[0] += "No running server supports a higher level."
	default:
		lines[0] += fmt.Sprintf("The upgrade to level %d is waiting:", s.Target)
		for _, b := range s.Blockers {
			lines = append(lines, "  "+b)
		}
	}
	if err := cli.PrintLines(w, append(lines, "")...); err != nil {
		return err
	}
	t := cli.NewTable(w, "NODE", "ADDRESS", "VERSION", "SUPPORTS")
	for _, n := range s.Nodes {
		version, levels := versionCells(&n)
		t.Row(n.ID, n.Addr, version, levels)
	}
	return t.Flush()
}
