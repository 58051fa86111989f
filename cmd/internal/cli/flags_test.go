package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
)

func TestFlagsAcceptTypedInput(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(byteOrderMark+"s3cret\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ flag, text, want string }{
		{"ttl", "1d", "24h0m0s"},
		{"ttl", "30", `tool run: --ttl: invalid duration "30": want a number with a unit, such as 30s, 5min or 1d`},
		{"server", "a:9400, b,", "[a:9400,b:9400]"},
		{"server", "a,,b", `tool run: --server: invalid list "a,,b": item 2 is empty`},
		{"listen", "0.0.0.0", "0.0.0.0:9400"},
		{"metrics", "::1", "[::1]:9800"},
		{"device", " /my disk , /b,", "[/my disk,/b]"},
		{"device", `"/a,b"`, `["/a,b"]`},
		{"depth", "1, 2,", "[1,2]"},
		{"depth", "many", `tool run: --depth: invalid value "many": want a whole number`},
		{"count", "1.5", `tool run: --count: invalid value "1.5": want a whole number`},
		{"port", "70000", `tool run: --port: invalid value "70000": out of range`},
		{"share", "half", `tool run: --share: invalid value "half": want a number`},
		{"token", "@" + secret, "s3cret"},
		{"token", "@" + os.DevNull, "tool run: --token: /dev/null is empty"},
		{"token", "@/dev/zero", "tool run: --token: /dev/zero is larger than 64KiB"},
	} {
		var out bytes.Buffer
		root := &cobra.Command{Use: "tool"}
		root.PersistentFlags().Duration("ttl", 0, "")
		run := &cobra.Command{Use: "run", RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := out.WriteString(cmd.Flag(c.flag).Value.String())
			return err
		}}
		run.Flags().StringSlice("server", nil, "")
		run.Flags().StringSlice("device", nil, "")
		run.Flags().IntSlice("depth", nil, "")
		run.Flags().Int("count", 0, "")
		run.Flags().Uint16("port", 0, "")
		run.Flags().Float64("share", 0, "")
		for _, name := range []string{"listen", "metrics", "token"} {
			run.Flags().String(name, "", "")
		}
		root.AddCommand(run)
		root.SetArgs([]string{"run", "--" + c.flag, c.text})
		Run(t.Context(), root, &out)
		if got := strings.TrimSpace(out.String()); got != c.want {
			t.Errorf("--%s %q: got %q, want %q", c.flag, c.text, got, c.want)
		}
	}
}

func TestHelpShowsDefaultsInDays(t *testing.T) {
	var out bytes.Buffer
	root, run := &cobra.Command{Use: "tool"}, &cobra.Command{Use: "run"}
	root.PersistentFlags().Duration("timeout", time.Minute, "")
	run.Flags().Duration("ttl", 7*24*time.Hour, "")
	run.Flags().Duration("delay", 0, "")
	run.Flags().StringSlice("names", nil, "")
	root.AddCommand(run)
	root.SetOut(&out)
	root.SetArgs([]string{"run", "--help"})
	Run(t.Context(), root, &out)
	for _, want := range []string{"(default 7d)", "(default 1m)"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the help lacks %q:\n%s", want, &out)
		}
	}
	if n := strings.Count(out.String(), "(default"); n != 2 {
		t.Errorf("the help shows %d defaults, want only the 2 that are not zero:\n%s", n, &out)
	}
	for _, name := range []string{"ttl", "delay", "names"} {
		if f := run.Flag(name); f.DefValue != f.Value.String() {
			t.Errorf("after the help, the default of --%s is %q and its value %q", name, f.DefValue, f.Value)
		}
	}
}
