package main

import (
	"flag"
	"maps"
	"slices"
	"testing"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clitest"
)

var update = flag.Bool("update", false, "append new items to the golden lists")

func TestGolden(t *testing.T) {
	var options []string
	for _, name := range slices.AppendSeq(slices.Concat(otherOptions, contextOptions), maps.Keys(plainOptions)) {
		options = append(options, "cfs mount -o "+name+": option")
	}
	// The commands build these objects inline. TestRecordedClusters in test/compat runs the
	// commands and compares their output with the list.
	type object = map[string]any
	text := object{"text": ""}
	enrolled := object{"role": "", "key": "", "cluster_id": "", "expires": "", "identity_dir": ""}

	clitest.Binary{
		Roots: []*cobra.Command{newRoot(), newMountHelper(), newUmountHelper()},
		Extra: options,
		Documents: map[string]any{
			"admin devices":           object{"devices": []deviceDoc{}},
			"admin enrol":             enrolled,
			"admin fsck":              fsckDoc{},
			"admin groups":            object{"groups": []groupDoc{}},
			"admin identity list":     object{"identities": []identityDoc{}},
			"admin job list":          object{"jobs": []jobDoc{}},
			"admin journal add":       text,
			"admin journal consumers": object{"consumers": []consumerDoc{}},
			"admin journal done":      object{"name": "", "index": 0},
			"admin journal remove":    text,
			"admin journal tail":      changeLine{},
			"admin nodes":             object{"nodes": []nodeDoc{}, "feature_level": 0},
			"admin revoke":            text,
			"admin scrub":             scrubDoc{},
			"admin session expire":    text,
			"admin sessions":          object{"sessions": []sessionDoc{}},
			"admin status":            statusDoc{},
			"admin token create":      tokenDoc{},
			"admin token list":        object{"tokens": []tokenDoc{}},
			"admin token remove":      text,
			"admin top":               topDoc{},
			"admin trace":             traceDoc{},
			"admin redundancy set":    redundancyDoc{},
			"admin redundancy show":   redundancyDoc{},
			"admin upgrade finish":    finishDoc{},
			"admin upgrade status":    upgradeDoc{},
			"version":                 cli.VersionDoc{},

			"admin device reclaim": changeDoc{},
			"admin device add, admin device remove, admin device replace":         changeDoc{},
			"admin job cancel, admin job pause, admin job rate, admin job resume": changeDoc{},
			"admin node drain, admin node remove":                                 memberDoc{},
			"admin voter add, admin voter remove, admin voter replace":            memberDoc{},
		},
	}.Check(t, *update)
}
