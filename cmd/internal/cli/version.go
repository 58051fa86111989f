package cli

import (
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/version"
)

// VersionDoc is the output of "version --json".
type VersionDoc struct {
	Version  string    `json:"version"`
	MinLevel cfs.Level `json:"min_level"`
	MaxLevel cfs.Level `json:"max_level"`
	Go       string    `json:"go"`
}

// addVersion adds --version to a program, and a version command if it has other commands.
func addVersion(root *cobra.Command) {
	levels := cfs.SupportedLevels()
	doc := VersionDoc{Version: version.String(), MinLevel: levels.Min, MaxLevel: levels.Max, Go: runtime.Version()}
	root.Version = fmt.Sprintf("%s %s (feature levels %s, %s)", root.Name(), doc.Version, levels, doc.Go)
	root.SetVersionTemplate("{{.Version}}\n")
	root.Flags().Bool("version", false, "print the version") // Cobra's own flag would also take -v.
	if !root.HasSubCommands() {
		return
	}
	cmd := &cobra.Command{Use: "version", Short: "print the version and the supported feature levels", Args: cobra.NoArgs}
	asJSON := cmd.Flags().Bool("json", false, "print one JSON document")
	cmd.RunE = func(c *cobra.Command, _ []string) error {
		if *asJSON {
			return PrintJSON(c.OutOrStdout(), doc)
		}
		_, err := fmt.Fprintln(c.OutOrStdout(), root.Version)
		return err
	}
	root.AddCommand(cmd)
}
