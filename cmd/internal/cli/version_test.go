package cli

import (
	"bytes"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/version"
)

func TestVersion(t *testing.T) {
	line := fmt.Sprintf("tool "+version.Current+" (feature levels 1-%d, %s)\n", cfs.MaxLevel, runtime.Version())
	// A mount helper has required arguments and no commands.
	helper := &cobra.Command{Use: "tool SOURCE DIR", Args: cobra.ExactArgs(2), RunE: func(*cobra.Command, []string) error { return nil }}
	for _, c := range []struct {
		root       *cobra.Command
		args, want string
	}{
		{testTree(), "version", line},
		{testTree(), "--version", line},
		{testTree(), "version --json", fmt.Sprintf(`"max_level": %d`, cfs.MaxLevel)},
		{helper, "--version", line},
		{&cobra.Command{Use: "tool", RunE: func(*cobra.Command, []string) error { return cfs.IO }}, "--version", line},
	} {
		var out bytes.Buffer
		c.root.SetOut(&out)
		c.root.SetArgs(strings.Fields(c.args))
		if code := Run(t.Context(), c.root, &out); code != ExitOK || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s %s: exit %d, output %q, want %q", c.root.Use, c.args, code, &out, c.want)
		}
	}
}
