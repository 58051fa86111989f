package raftmeta

import (
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Observer is notified of what only a leader sees. Its methods must not block.
type Observer interface {
	// Elected is called when this node starts to serve as the leader.
	Elected(term uint64)
	// Heartbeat is called for each accepted heartbeat of a session. It may retain its arguments.
	Heartbeat(m *wirepb.Heartbeat, from *wire.Peer)
}

func (c *Config) observeHeartbeat(m *wirepb.Heartbeat, from *wire.Peer) {
	if c.Observer != nil {
		c.Observer.Heartbeat(m, from)
	}
}
