package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/upgrade"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// upgradeDoc is the JSON document of "cfs admin upgrade status".
type upgradeDoc struct {
	Level    cfs.Level `json:"feature_level"`
	Target   cfs.Level `json:"target_level"` // the highest level that any server supports
	Ready    bool      `json:"ready"`        // "upgrade finish" would raise the level
	Blockers []string  `json:"blockers"`
	Nodes    []nodeDoc `json:"nodes"`
}

// finishDoc is the JSON document of "cfs admin upgrade finish".
type finishDoc struct {
	Level cfs.Level `json:"feature_level"`
	Text  string    `json:"text"`
}

// upgradeCommand returns "cfs admin upgrade".
func (f *adminFlags) upgradeCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "upgrade", Short: "show or finish a rolling upgrade"}
	status := f.command("status", "show the feature level and each server's version", cobra.NoArgs, func(c *cobra.Command, cc *conn, _ []string) error {
		doc, err := cc.upgradeStatus(c.Context())
		if err != nil {
			return err
		}
		return f.print(c, doc, doc.print)
	})
	finish := f.command("finish", "raise the feature level; older servers cannot run afterwards", cobra.NoArgs, func(c *cobra.Command, cc *conn, _ []string) error {
		doc, err := cc.finishUpgrade(c.Context())
		if err != nil {
			return err
		}
		return f.print(c, doc, func(w io.Writer) error {
			_, err := fmt.Fprintln(w, doc.Text)
			return err
		})
	})
	cmd.AddCommand(status, finish)
	return cmd
}

func (c *conn) upgradeStatus(ctx context.Context) (*upgradeDoc, error) {
	s, err := c.status(ctx)
	if err != nil {
		return nil, err
	}
	inspections := c.inspect(ctx, s)
	if err := permissionError(inspections); err != nil {
		return nil, err
	}
	servers := make([]upgrade.Server, len(inspections))
	for i, v := range inspections {
		servers[i] = upgrade.Server{ID: v.node.ID, Version: v.version, Levels: v.levels, Err: v.err}
	}
	target, blockers := upgrade.Plan(s.m.Level, servers)
	return &upgradeDoc{
		Level: s.m.Level, Target: target, Ready: target > s.m.Level && len(blockers) == 0,
		Blockers: append([]string{}, blockers...), Nodes: newNodeDocs(s, inspections),
	}, nil
}

func (c *conn) finishUpgrade(ctx context.Context) (*finishDoc, error) {
	reply, err := c.admin(ctx, &wirepb.Admin{Verb: uint32(wire.VerbUpgradeFinish)})
	if cfs.KindOf(err) == cfs.Unsupported { // Release 641886e does not know the verb.
		return nil, cfs.Errorf("", cfs.Busy, `a server still runs a version without feature levels: upgrade every server first (see "cfs admin upgrade status")`)
	}
	if err != nil {
		return nil, err
	}
	return &finishDoc{Level: cfs.Level(reply.Level), Text: reply.Text}, nil
}

func (d *upgradeDoc) print(w io.Writer) error {
	text := fmt.Sprintf("Feature level %d. ", d.Level)
	switch {
	case d.Ready:
		text += fmt.Sprintf(`Every server supports level %d: run "cfs admin upgrade finish". Until then you can roll back.`, d.Target)
	case d.Target == d.Level:
		text += "No running server supports a higher level."
	default:
		text += fmt.Sprintf("The upgrade to level %d is waiting:", d.Target)
		for _, b := range d.Blockers {
			text += "\n  " + b
		}
	}
	if _, err := fmt.Fprintf(w, "%s\n\n", text); err != nil {
		return err
	}
	t := cli.NewTable(w, "NODE", "ADDRESS", "VERSION", "SUPPORTS")
	for _, n := range d.Nodes {
		version, levels := n.versionCells()
		t.Row(n.ID, n.Addr, version, levels)
	}
	return t.Flush()
}

// versionCells returns the table cells for a server's version and feature levels.
func (n *nodeDoc) versionCells() (version, levels string) {
	if n.Version == "" {
		return "-", "-"
	}
	return n.Version, cfs.LevelRange{Min: n.MinLevel, Max: n.MaxLevel}.String()
}
