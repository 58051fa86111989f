// Package localsite defines the interfaces through which the stream and the policy merger use their
// own site. Package replication supplies the implementations.
package localsite

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// State is the replicated state of the local site.
type State interface {
	// View calls fn with a consistent view. It includes every command whose caller has the result.
	View(fn func(fsm.Reader) error) error
	// Changed returns a channel that is closed when the next log entry has been applied.
	Changed() <-chan struct{}
	// Propose executes an operation of the leader, and returns the state machine's verdict.
	Propose(ctx context.Context, op cfs.Op) (cfs.Kind, error)
}

// IDMap translates the peer's user and group IDs to this site's.
type IDMap interface {
	UID(peer uint32) uint32
	GID(peer uint32) uint32
}
