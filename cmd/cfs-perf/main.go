// Command cfs-perf measures the mechanisms that ClaudeFS stands on, beside fio on
// the same disk, and holds the results against targets.
package main

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
)

func main() {
	os.Exit(cli.Main(newRoot()))
}

// newRoot returns the command tree.
func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "cfs-perf",
		Short: "benchmark and profile ClaudeFS",
		Long: `Benchmarks run interleaved with fio on the same disk and report the median of their rounds.
Ratios are comparable across machines; absolute rates are not.`,
	}
	root.AddCommand(benchCommand(), fioCommand(), gateCommand(), peersCommand(), tablesCommand(), traceCommand(), flameCommand(), fillCommand(), ceilingNodeCommand())
	return root
}
