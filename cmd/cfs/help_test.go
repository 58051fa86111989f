package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// helpOf returns a subcommand and the output of its --help.
func helpOf(t *testing.T, path string) (*cobra.Command, string) {
	t.Helper()
	var out strings.Builder
	root := newRoot()
	root.SetOut(&out)
	root.SetArgs(strings.Fields(path + " --help"))
	if status := cli.Run(t.Context(), root, t.Output()); status != cli.ExitOK {
		t.Fatalf("%s --help: exit status %d", path, status)
	}
	cmd, _, err := root.Find(strings.Fields(path))
	if err != nil {
		t.Fatal(err)
	}
	return cmd, out.String()
}

func TestHelpGroupsEveryFlag(t *testing.T) {
	for _, path := range []string{"server", "server join", "mount"} {
		cmd, help := helpOf(t, path)
		grouped, _, found := strings.Cut(help, "\nOther flags:\n")
		if !found {
			t.Fatalf("%s --help has no groups:\n%s", path, help)
		}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			want := 1
			if f.Hidden || f.Name == "help" {
				want = 0
			}
			entry := regexp.MustCompile(`(?m)^  (-., |    )--` + f.Name + `[ [].*  `)
			if got := len(entry.FindAllString(grouped, -1)); got != want {
				t.Errorf("%s --%s is in %d flag groups, want %d", path, f.Name, got, want)
			}
		})
	}
	if _, help := helpOf(t, "server recover"); !strings.Contains(help, "\nFlags:\n") {
		t.Errorf("a subcommand inherited the groups:\n%s", help)
	}
}

func TestHelpGroupsEveryAdminCommand(t *testing.T) {
	cmd, _ := helpOf(t, "admin")
	for _, child := range cmd.Commands() {
		if !cmd.ContainsGroup(child.GroupID) {
			t.Errorf("%s is in no group", child.CommandPath())
		}
	}
}
