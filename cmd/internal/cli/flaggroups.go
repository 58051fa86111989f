package cli

import (
	"io"
	"path"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// FlagGroup is a section of a command's help.
type FlagGroup struct {
	Title string
	// Flags holds names or path.Match patterns, separated by spaces, in the order of the help.
	Flags string
}

// GroupFlags divides the flags in the help of cmd into sections, because cobra groups only
// commands. Flags without a group come last. The help of subcommands does not change.
func GroupFlags(cmd *cobra.Command, groups []FlagGroup) {
	plainUsage := cmd.UsageFunc()
	cmd.SetUsageFunc(func(c *cobra.Command) error {
		if c != cmd {
			return plainUsage(c)
		}
		var usage strings.Builder
		out := c.OutOrStderr()
		c.SetOut(&usage)
		defer c.SetOut(out)
		if err := plainUsage(c); err != nil {
			return err
		}
		flags := c.LocalFlags()
		_, err := io.WriteString(out, strings.Replace(usage.String(), "Flags:\n"+flags.FlagUsages(), groupedUsages(flags, groups), 1))
		return err
	})
}

// groupedUsages lists each flag in the first group that matches it.
func groupedUsages(flags *pflag.FlagSet, groups []FlagGroup) string {
	var sections []string
	listed := map[string]bool{}
	add := func(group FlagGroup) {
		var section pflag.FlagSet
		for pattern := range strings.FieldsSeq(group.Flags) {
			flags.VisitAll(func(f *pflag.Flag) {
				// A malformed pattern matches nothing, which leaves its flags in the last section.
				if match, _ := path.Match(pattern, f.Name); match && !listed[f.Name] {
					listed[f.Name] = true
					section.AddFlag(f)
				}
			})
		}
		if section.HasAvailableFlags() {
			sections = append(sections, group.Title+":\n"+section.FlagUsages())
		}
	}
	for _, group := range groups {
		add(group)
	}
	add(FlagGroup{Title: "Other flags", Flags: "*"})
	return strings.Join(sections, "\n")
}
