package wire

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
)

// NewTraceRecorder returns a recorder for ServerConfig.Trace or, with node 0, for
// client.Config.Traces. It keeps the slowest operations, and the given number of recent ones (at
// least one) of about 800 bytes each.
func NewTraceRecorder(node cfs.NodeID, recent int) *optrace.Recorder {
	return optrace.New(uint16(node), max(recent, 1))
}
