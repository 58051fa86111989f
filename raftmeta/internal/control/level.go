package control

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/wire"
)

// CheckLevel rejects a command that has an operation above the cluster's feature level. The level
// never falls, so a command that passes is still valid when it is applied.
func CheckLevel(c *cfs.Command, level cfs.Level) error {
	if c.Absence != 0 && level < cfs.LevelReplay {
		return cfs.Errorf("command", cfs.Unsupported, "an absence needs feature level %d, but the cluster is at level %d", cfs.LevelReplay, level)
	}
	if c.Deadline != (cfs.LeaderTime{}) && level < cfs.LevelContainment {
		return cfs.Errorf("command", cfs.Unsupported, "a deadline needs feature level %d, but the cluster is at level %d", cfs.LevelContainment, level)
	}
	for i := range c.Ops {
		op := &c.Ops[i]
		if op.Kind == cfs.OpSetLevel {
			level = max(level, op.Level)
		}
		if need := ops.LevelFor(op, level); need > level {
			return cfs.Errorf(op.Kind.String(), cfs.Unsupported,
				`needs feature level %d, but the cluster is at level %d: upgrade every server, then run "cfs admin upgrade finish"`, need, level)
		}
	}
	return nil
}

// StillForming is the error for a request that depends on the level before a new cluster has chosen
// one. Clients retry it.
func StillForming(op string) error {
	return cfs.Errorf(op, cfs.Unavailable, "the cluster is still forming")
}

// CheckPeerLevel rejects a server that does not support the cluster's level, and a client that does
// not support its layout. Every replica checks, because a starting server exits only if all voters
// deny it.
func CheckPeerLevel(r *wire.Request, m *cfs.Map) error {
	p := r.Peer
	if p == nil {
		return nil
	}
	if p.NodeID == 0 {
		return checkClientLayout(r, m)
	}
	if level := m.Level; !p.Levels.Contains(level) {
		return cfs.Errorf(r.Op.String(), cfs.Denied,
			"the cluster is at feature level %d, but node %d runs version %s, which supports %s: install a newer version", level, p.NodeID, p.Version, p.Levels)
	}
	return nil
}

// checkClientLayout rejects a client that cannot read or write stripes without parity, if the
// cluster has or allows them. It covers the requests that open, use and renew a session.
func checkClientLayout(r *wire.Request, m *cfs.Map) error {
	if r.Peer.Levels.Max >= cfs.LevelLayouts || r.Op != wire.OpCommand && r.Op != wire.OpHeartbeat || !layout.Unprotected(m) {
		return nil
	}
	return cfs.Errorf(r.Op.String(), cfs.Denied,
		"the cluster stores data without redundancy, which client version %s does not support: install a newer version", r.Peer.Version)
}
