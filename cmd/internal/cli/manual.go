package cli

import (
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/internal/version"
)

// addManual adds the commands that generate shell completion and, for packaging, man pages.
func addManual(root *cobra.Command) {
	root.AddCommand(&cobra.Command{
		Use: "man-pages DIR", Short: "write a man page for each command into DIR", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			escapeMarkdown(root)
			defer formatDefaults(root)()
			header := &doc.GenManHeader{Section: "8", Source: "ClaudeFS " + version.String(), Manual: "ClaudeFS"}
			return doc.GenManTree(root, header, args[0])
		},
	})
	root.InitDefaultCompletionCmd()
}

// escapeMarkdown protects the help texts from the generator, which treats them as Markdown.
func escapeMarkdown(cmd *cobra.Command) {
	escape := strings.NewReplacer("*", `\*`, "_", `\_`, "<", `\<`, "[", `\[`)
	cmd.Long, cmd.DisableAutoGenTag = escape.Replace(cmd.Long), true
	for _, child := range cmd.Commands() {
		escapeMarkdown(child)
	}
}

// showDefaultsInDays makes the help of every command print a default as 7d, not as 168h0m0s.
func showDefaultsInDays(root *cobra.Command) {
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		defer formatDefaults(root)()
		help(cmd, args)
	})
}

// formatDefaults gives the flags of a command tree the defaults that the help shows, and returns a
// function that restores them. Outside the help, a default must stay as its flag prints it.
func formatDefaults(root *cobra.Command) (restore func()) {
	original := map[*pflag.Flag]string{}
	format := func(f *pflag.Flag) {
		if _, done := original[f]; !done {
			original[f] = f.DefValue
			f.DefValue = shownDefault(f)
		}
	}
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		cmd.Flags().VisitAll(format)
		cmd.PersistentFlags().VisitAll(format)
		for _, child := range cmd.Commands() {
			visit(child)
		}
	}
	visit(root)
	return func() {
		for f, text := range original {
			f.DefValue = text
		}
	}
}

// shownDefault returns the text of a flag's default in the help, or "" if the help omits it.
func shownDefault(f *pflag.Flag) string {
	// pflag omits a zero default only for its own types, which a normalizer hides.
	if f.DefValue == "[]" || f.DefValue == "0s" {
		return ""
	}
	if d, err := time.ParseDuration(f.DefValue); err == nil && f.Value.Type() == "duration" {
		return units.FormatDuration(d)
	}
	return f.DefValue
}
