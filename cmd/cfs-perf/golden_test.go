package main

import (
	"flag"
	"testing"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clitest"
	"github.com/claudefs/claudefs/perf"
)

var update = flag.Bool("update", false, "append new items to the golden lists")

func TestGolden(t *testing.T) {
	clitest.Binary{
		Roots: []*cobra.Command{newRoot()},
		Documents: map[string]any{
			"bench clean, bench ec, bench file, bench fuse, bench io":   perf.Report{},
			"bench log, bench meta, bench open, bench raft, bench wire": perf.Report{},

			"bench ceiling":     perf.Report{},
			"bench dataset":     perf.Report{},
			"bench index":       perf.Report{},
			"bench nfs":         perf.Report{},
			"bench smb":         perf.Report{},
			"bench s3":          perf.Report{},
			"bench replication": perf.Report{},
			"fio, peers":        perf.Report{},
			"gate":              perf.GateReport{},
			"trace":             perf.Activity{},
			"version":           cli.VersionDoc{},
		},
	}.Check(t, *update)
}
