package main

import (
	"flag"
	"maps"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clitest"
)

var update = flag.Bool("update", false, "append new items to the golden lists")

func TestGolden(t *testing.T) {
	clitest.Binary{Roots: []*cobra.Command{newRoot()}, Documents: map[string]any{"version": cli.VersionDoc{}}}.Check(t, *update)
}

func TestOpenClaimsNeedsAClass(t *testing.T) {
	root, stderr := newRoot(), new(strings.Builder)
	root.SetArgs(strings.Fields("controller --socket=s --server=unix:" + t.TempDir() + "/none --tls=off --class=a=/a --open-claims=b"))
	if status := cli.Run(t.Context(), root, stderr); status != cli.ExitUsage || !strings.Contains(stderr.String(), `unknown class "b"`) {
		t.Errorf("exit %d, %q; want a usage error that names the class", status, stderr)
	}
}

func TestParseClasses(t *testing.T) {
	got, err := parseClasses([]string{"a=/x/", "b=/y=z"})
	if want := (map[string]string{"a": "/x", "b": "/y=z"}); !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, args := range []string{"a", "a=x", "=/x", "../a=/x", "a=/x a=/y", "a=/x b=/x/"} {
		if _, err := parseClasses(strings.Fields(args)); err == nil {
			t.Errorf("%q is accepted", args)
		}
	}
}
