package main

import (
	"flag"
	"testing"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clitest"
	"github.com/claudefs/claudefs/nvme"
)

var update = flag.Bool("update", false, "append new items to the golden lists")

func TestGolden(t *testing.T) {
	clitest.Binary{
		Roots:     []*cobra.Command{newRoot()},
		Documents: map[string]any{"fsck": nvme.CheckReport{}, "version": cli.VersionDoc{}},
	}.Check(t, *update)
}
