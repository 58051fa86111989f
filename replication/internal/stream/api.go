package stream

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/replication/internal/localsite"
)

// Cluster is a session with the local site. *client.Raw implements it.
type Cluster interface {
	Submit(ctx context.Context, ops []cfs.Op) (*cfs.Reply, error)
	Read(ctx context.Context, extents []cfs.Extent, p []byte) error
	Put(ctx context.Context, p []byte) (*client.Stripes, error)
}

// Peer reaches the Source of the other site. Bulk calls must not delay the others.
type Peer interface {
	Call(ctx context.Context, bulk bool, request []byte) (response []byte, err error)
}

// Config connects a Source or an Applier to its site. Both are for one pairing, and stop working
// when it ends. They read the other settings from the state.
type Config struct {
	Pairing uint64
	State   localsite.State
	Cluster Cluster
	Log     *slog.Logger     // nil discards
	Now     func() time.Time // nil for time.Now

	// Only an Applier uses these.
	Peer    Peer
	IDs     localsite.IDMap // nil keeps IDs as they are
	Observe func(Event)     // may be nil; must not block
	// PeerGrants returns the modes with which the peer's grants list a directory. It may be nil.
	PeerGrants func(dir cfs.Ino) map[string]cfs.GrantMode
}

// Event describes changes of the peer that one command has applied.
type Event struct {
	// Path is "fast" for replayed entries, "slow" for merged inodes, or "sync" for those of a scan.
	Path string
	// Ino, Dir and Name identify the first change. Dir is 0 if it has no name.
	Ino, Dir cfs.Ino
	Name     string
	Inodes   int
	Bytes    uint64 // of file data
	// PeerIndex and Index are the log indexes of the first change at the peer and here.
	PeerIndex, Index uint64
	// Committed is when the peer committed the first change, by its clock. It is zero in a sync.
	Committed time.Time
	// Received is when the change arrived, Copied when its data was stored here, and Applied when it
	// became visible.
	Received, Copied, Applied time.Time
}

// MaxClockLead is how far the peer's versions may be ahead of this site's clocks.
const MaxClockLead = time.Minute

// ClockError reports a change whose time is too far ahead to apply. Nothing of it is applied.
type ClockError struct {
	Time uint64 // for repl.Config.Clock
	Lead time.Duration
}

// Error implements error.
func (e *ClockError) Error() string {
	return fmt.Sprintf("the other site's clock is %v ahead", units.FormatDuration(e.Lead.Round(time.Second)))
}
