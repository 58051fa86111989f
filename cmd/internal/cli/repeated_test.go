package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestRepeatedFlagWarns(t *testing.T) {
	const warning = "warning: --%s takes one value, so only the last one counts\n"
	t.Setenv(NoConfigEnv, "")
	t.Setenv(configDirEnv, t.TempDir())
	t.Setenv("CFS_DIR", "/configured")
	for _, c := range []struct{ line, dir, warned string }{
		{"run", "/configured", ""},
		{"run --dir /a", "/a", ""},
		{"run --dir /a --dir /a", "/a", ""},
		{"run --dir /a -d /b", "/b", "dir"},
		{"--ttl 1s run --dir /a --ttl 1d", "/a", "ttl"},
		{"run --dir /a --device /x --device /y --exclude x --exclude y --json --json=false", "/a", ""},
	} {
		root := &cobra.Command{Use: "tool"}
		root.PersistentFlags().Duration("ttl", 0, "")
		run := &cobra.Command{Use: "run", RunE: func(*cobra.Command, []string) error { return nil }}
		dir := run.Flags().StringP("dir", "d", "", "")
		run.Flags().StringSlice("device", nil, "")
		run.Flags().StringArray("exclude", nil, "")
		run.Flags().Bool("json", false, "")
		root.AddCommand(run)
		root.SetArgs(strings.Fields(c.line))
		var stderr strings.Builder
		want := ""
		if c.warned != "" {
			want = fmt.Sprintf(warning, c.warned)
		}
		if status := Run(t.Context(), root, &stderr); status != ExitOK || *dir != c.dir || stderr.String() != want {
			t.Errorf("%s: status %d, --dir %s and %q; want --dir %s and %q", c.line, status, *dir, &stderr, c.dir, want)
		}
	}
}
