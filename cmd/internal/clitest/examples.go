package clitest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/BurntSushi/toml"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// exampleLine matches a setting that is commented out. Other comments have a space after the #.
var exampleLine = regexp.MustCompile(`(?m)^#(\S.*)$`)

// CheckExamples uncomments each example of a packaged configuration file in turn. Each command line
// must accept the file. Those that have the flag, at least one, must reach their action with the
// same values as if the flag had been given, once for each item of a list.
func CheckExamples(t *testing.T, newRoot func() *cobra.Command, file string, lines ...string) {
	t.Helper()
	etc := t.TempDir()
	t.Setenv("CFS_CONFIG_DIR", etc)
	t.Setenv(cli.NoConfigEnv, "")
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	raw, err := os.ReadFile(filepath.Join("../../packaging", file))
	packaged, installed := strings.ReplaceAll(string(raw), "/etc/claudefs", etc), filepath.Join(etc, filepath.Base(file))
	examples := exampleLine.FindAllStringSubmatch(packaged, -1)
	if len(examples) == 0 {
		t.Fatalf("%s has no examples: %v", file, err)
	}
	for _, example := range examples {
		name, values := parseExample(t, example[1])
		if name == "server" { // Some commands take this list only in one flag.
			values = []string{strings.Join(values, ",")}
		}
		var flags []string
		for _, value := range values {
			if path, ok := strings.CutPrefix(value, "@"); ok {
				value = "the secret of " + name
				write(path, value+"\n")
			}
			flags = append(flags, "--"+name+"="+value)
		}
		used := false
		for _, line := range lines {
			write(installed, strings.Replace(packaged, example[0], example[1], 1))
			got := flagsAtAction(t, newRoot(), strings.Fields(line))
			if !slices.ContainsFunc(got, func(f string) bool { return strings.HasPrefix(f, name+"=") }) {
				continue
			}
			used = true
			write(installed, packaged)
			if want := flagsAtAction(t, newRoot(), append(strings.Fields(line), flags...)); !slices.Equal(got, want) {
				t.Errorf("%s: %s gives %q the flags %q, want %q", file, example[1], line, got, want)
			}
		}
		if !used {
			t.Errorf("%s: %s has no effect on any of %q", file, example[1], lines)
		}
	}
}

func parseExample(t *testing.T, line string) (name string, values []string) {
	var table map[string]any
	if _, err := toml.Decode(line, &table); err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	name = strings.Fields(line)[0]
	items, isList := table[name].([]any)
	if !isList {
		items = []any{table[name]}
	}
	for _, item := range items {
		values = append(values, fmt.Sprint(item))
	}
	return name, values
}

// flagsAtAction runs a command up to its action, and returns the flags that the command line and
// the configuration have set.
func flagsAtAction(t *testing.T, root *cobra.Command, args []string) (flags []string) {
	cmd, _, err := root.Find(args)
	if err != nil {
		t.Fatal(err)
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) { delete(f.Annotations, cobra.BashCompOneRequiredFlag) })
	// The flags are taken before the command's own preparation. In that, a mount looks for a server
	// on this machine, and may find one that another test has just started.
	prepare := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Changed {
				flags = append(flags, f.Name+"="+canonical(f))
			}
		})
		if prepare == nil {
			return nil
		}
		return prepare(cmd, args)
	}
	cmd.RunE = func(*cobra.Command, []string) error { return nil }
	root.SetArgs(append([]string{}, args...)) // With nil, cobra would parse the test's arguments.
	if status := cli.Run(t.Context(), root, t.Output()); status != cli.ExitOK {
		t.Fatalf("%q: exit status %d", args, status)
	}
	return flags
}

// canonical returns a flag's value. In a list of exports, a comma before a path equals a space.
func canonical(f *pflag.Flag) string {
	if f.Value.Type() == "export" {
		return strings.ReplaceAll(f.Value.String(), ",/", " /")
	}
	return f.Value.String()
}
