package main

import (
	"testing"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/clitest"
)

func TestPackagedExamples(t *testing.T) {
	root := func() *cobra.Command {
		cmd, _ := newRoot()
		return cmd
	}
	clitest.CheckExamples(t, root, "dev/dev.toml", "up", "watch")
}
