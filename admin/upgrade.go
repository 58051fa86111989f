package admin

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/upgrade"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// UpgradeStatus describes the progress of a rolling upgrade.
type UpgradeStatus struct {
	Level    cfs.Level `json:"feature_level"`
	Target   cfs.Level `json:"target_level"` // the highest level that any server supports
	Ready    bool      `json:"ready"`        // FinishUpgrade would raise the level
	Blockers []string  `json:"blockers"`     // one line for each server that prevents it
	Nodes    []Node    `json:"nodes"`
}

// UpgradeStatus compares the cluster's feature level with the levels that its servers support.
func (c *Client) UpgradeStatus(ctx context.Context) (*UpgradeStatus, error) {
	s, inspections, err := c.inspectAll(ctx)
	if err != nil {
		return nil, err
	}
	servers := make([]upgrade.Server, len(inspections))
	for i, v := range inspections {
		servers[i] = upgrade.Server{ID: v.Node.ID, Version: v.Version, Levels: v.Levels, Err: v.Err}
	}
	target, blockers := upgrade.Plan(s.Map.Level, servers)
	return &UpgradeStatus{
		Level: s.Map.Level, Target: target, Ready: target > s.Map.Level && len(blockers) == 0,
		Blockers: append([]string{}, blockers...), Nodes: newNodes(s, inspections),
	}, nil
}

// UpgradeResult is the result of [Client.FinishUpgrade].
type UpgradeResult struct {
	Level cfs.Level `json:"feature_level"`
	Text  string    `json:"text"`
}

// FinishUpgrade raises the feature level if every server supports a higher one. Older servers
// cannot run afterwards, and the level cannot be lowered again.
func (c *Client) FinishUpgrade(ctx context.Context) (*UpgradeResult, error) {
	reply, err := c.conn().Admin(ctx, wire.VerbUpgradeFinish, &wirepb.Admin{})
	if cfs.KindOf(err) == cfs.Unsupported { // Release 641886e does not know the verb.
		return nil, cfs.Errorf("", cfs.Busy, `a server still runs a version without feature levels: upgrade every server first (see "cfs admin upgrade status")`)
	}
	if err != nil {
		return nil, err
	}
	return &UpgradeResult{Level: cfs.Level(reply.Level), Text: reply.Text}, nil
}
