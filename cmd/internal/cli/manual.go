package cli

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/claudefs/claudefs/internal/version"
)

// addManual adds the commands that generate shell completion and, for packaging, man pages.
func addManual(root *cobra.Command) {
	root.AddCommand(&cobra.Command{
		Use: "man-pages DIR", Short: "write a man page for each command into DIR", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			escapeMarkdown(root)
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
