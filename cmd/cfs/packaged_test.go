package main

import (
	"testing"

	"github.com/claudefs/claudefs/cmd/internal/clitest"
)

func TestPackagedExamples(t *testing.T) {
	clitest.CheckExamples(t, newRoot, "backup.toml", "backup create / repo", "backup restore repo latest --to /", "backup list repo")
	clitest.CheckExamples(t, newRoot, "mgmt.toml", "mgmt")
	clitest.CheckExamples(t, newRoot, "mount.toml", "mount --foreground /mnt")
	clitest.CheckExamples(t, newRoot, "nfs.toml", "nfs")
	clitest.CheckExamples(t, newRoot, "server.toml", "server")
}
