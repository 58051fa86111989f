package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// SetMuteOp returns the operation that stores a mute.
func SetMuteOp(m cfs.Mute) cfs.Op {
	return cfs.Op{Kind: cfs.OpSetMute, Name: m.Code, Value: schema.EncodeMute(m)}
}

// ReadMutes returns the mutes by code, including those that have expired.
func ReadMutes(r Reader) ([]cfs.Mute, error) {
	t := inspect(r)
	return t.config().Mutes(), t.Err()
}
