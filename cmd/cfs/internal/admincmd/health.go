package admincmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/units"
)

const muteHelp = `Mute a warning: the status lists it as muted, and its alert does not fire.

The mute covers every warning with that code, on this site. Without --for it lasts until
"cfs admin health unmute". Failures and lost data cannot be muted.`

// healthCommand returns "cfs admin health".
func (f *adminFlags) healthCommand() *cobra.Command {
	unmute := f.command("unmute CODE", "end the mute of a warning", 1, func(r *adminRun) error {
		return r.printMessage(r.Unmute(r.ctx, r.args[0]))
	})
	cmd := f.checksCommand("health")
	cmd.AddCommand(f.checksCommand("list"), f.explainCommand(), f.muteCommand(), unmute)
	return cmd
}

func (f *adminFlags) checksCommand(name string) *cobra.Command {
	var all bool
	cmd := f.command(name, "list the health checks that fail or are muted, with their codes", 0, func(r *adminRun) error {
		s, err := r.Status(r.ctx)
		if err != nil {
			return err
		}
		checks := slices.DeleteFunc(s.Health.Checks(), func(c admin.Check) bool { return !all && !c.Failing && c.Mute == nil })
		return r.Print(map[string]any{"checks": checks}, func(w io.Writer) error { return printChecks(w, checks, &s.Health) })
	})
	cmd.Flags().BoolVar(&all, "all", false, "list every check")
	return cmd
}

func (f *adminFlags) muteCommand() *cobra.Command {
	var cmd *cobra.Command
	var period, note string
	cmd = f.command("mute CODE", "hide a warning and silence its alert", 1, func(r *adminRun) (err error) {
		var d time.Duration
		if cmd.Flags().Changed("for") {
			if d, err = units.ParseDuration(period); err != nil || d < time.Second {
				return cli.Usage("--for", "want a duration of at least 1s, such as 4h or 7d")
			}
		}
		return r.printMessage(r.Mute(r.ctx, r.args[0], d, note))
	})
	cmd.Long = muteHelp
	cmd.Flags().StringVar(&period, "for", "", "how long the mute lasts, such as 4h or 7d; permanently if omitted")
	cmd.Flags().StringVar(&note, "note", "", "the reason, which the status shows")
	return cmd
}

// explainCommand needs no cluster, so it also works during an outage.
func (f *adminFlags) explainCommand() *cobra.Command {
	return &cobra.Command{Use: "explain CODE", Short: "show the runbook of a health check", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := healthcheck.Parse(args[0])
			if err != nil {
				return err
			}
			text := fmt.Sprintf("%s (%s): %s\n%s\n%s", c.Code, c.Severity, c.Summary, c.Action, c.Runbook())
			return cli.NewOutput(cmd, f.json).Print(map[string]string{"text": text}, func(w io.Writer) error {
				_, err := fmt.Fprintln(w, text)
				return err
			})
		}}
}

func printChecks(w io.Writer, checks []admin.Check, h *admin.Health) error {
	t := cli.NewTable(w, "CODE", "SEVERITY", "STATE", "MUTED", "DETAIL")
	for _, c := range checks {
		state, muted := "ok", "no"
		switch {
		case c.External:
			state = "alert only"
		case c.Failing && c.Silenced && c.Mute == nil:
			state = "maintenance"
		case c.Failing:
			state = "failing"
		}
		if c.Mute != nil {
			muted = describeMute(c.Mute)
		} else if !c.Mutable {
			muted = "never"
		}
		t.Row(c.Code, c.Severity, state, muted, cmp.Or(firstReason(h, c.Code), c.Summary))
	}
	return t.Flush()
}

// firstReason returns the text of a check's first reason, or "" if it has none.
func firstReason(h *admin.Health, code string) string {
	reasons := slices.DeleteFunc(slices.Clone(h.Reasons), func(r admin.Reason) bool { return r.Code != code })
	switch len(reasons) {
	case 0:
		return ""
	case 1:
		return reasons[0].Text
	}
	return reasons[0].Text + ", and more"
}

func describeMute(m *admin.Mute) string {
	text := "permanently"
	if m.UntilNS != 0 {
		text = "until " + time.Unix(0, m.UntilNS).UTC().Format(time.RFC3339)
	}
	if m.Note != "" {
		text += " (" + m.Note + ")"
	}
	return text
}

// addChecks adds the codes of the failing checks to the status, and then the mutes.
func addChecks(t *cli.Table, h *admin.Health) {
	var codes []string
	for _, r := range h.Reasons {
		if !r.Muted && !slices.Contains(codes, r.Code) {
			codes = append(codes, r.Code)
		}
	}
	if len(codes) > 0 {
		t.Row("checks", strings.Join(codes, ", ")+`; see "cfs admin health"`)
	}
	for _, m := range h.Mutes {
		text := m.Code + " " + describeMute(&m)
		if hidden := firstReason(h, m.Code); hidden != "" {
			text += ": " + hidden
		}
		t.Row("muted", text)
	}
}
