package clitest

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/test/compat"
)

// Binary describes the command line interface of one executable.
type Binary struct {
	// Roots are its command trees, one for each name that it runs under. The first names the lists.
	Roots []*cobra.Command
	// Documents maps every command with a --json flag to a value of the type that it prints. A key
	// is a comma-separated list of commands without the binary's name. A map[string]any stands for
	// an object with exactly its keys.
	Documents map[string]any
	// Extra holds further items for the list of flags.
	Extra []string
}

// Check compares the binary with its golden lists. If update is set, it appends new items to them.
func (b Binary) Check(t *testing.T, update bool) {
	t.Helper()
	documents := map[string]any{}
	for commands, doc := range b.Documents {
		for command := range strings.SplitSeq(commands, ", ") {
			documents[b.Roots[0].Name()+" "+command] = doc
		}
	}
	flags, fields := b.Extra, []string(nil)
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		flags = append(flags, listFlags(cmd)...)
		path := cmd.CommandPath()
		if doc, ok := documents[path]; ok {
			fields = append(fields, listFields(path+" $", doc)...)
		} else if cmd.Flag("json") != nil && !cmd.HasSubCommands() {
			t.Errorf("%s has --json: add its document to this test's table", path)
		}
		for _, child := range cmd.Commands() {
			walk(child)
		}
	}
	for _, root := range b.Roots {
		// Running a tree adds the commands and flags that all binaries share.
		root.SetArgs([]string{"--help"})
		root.SetOut(io.Discard)
		if status := cli.Run(t.Context(), root, t.Output()); status != cli.ExitOK {
			t.Fatalf("%s --help: exit status %d", root.Name(), status)
		}
		walk(root)
	}
	prefix := filepath.Join(compat.Testdata, b.Roots[0].Name())
	compat.CheckList(t, prefix+".flags.txt", flags, update)
	compat.CheckList(t, prefix+".json.txt", fields, update)
}

// listFlags returns the items for a command and for its own and inherited flags, hidden or not.
func listFlags(cmd *cobra.Command) []string {
	path := cmd.CommandPath()
	items := []string{path + ": command"}
	add := func(f *pflag.Flag) {
		items = append(items, path+" --"+f.Name+": "+f.Value.Type())
		if f.Shorthand != "" {
			items = append(items, path+" -"+f.Shorthand+": --"+f.Name)
		}
	}
	cmd.LocalFlags().VisitAll(add)
	cmd.InheritedFlags().VisitAll(add)
	return items
}
