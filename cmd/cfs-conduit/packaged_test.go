package main

import (
	"testing"

	"github.com/claudefs/claudefs/cmd/internal/clitest"
)

func TestPackagedExamples(t *testing.T) {
	clitest.CheckExamples(t, newRoot, "conduit.toml", "")
}
