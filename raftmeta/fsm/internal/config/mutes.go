package config

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Mutes returns the mutes by code, including those that have expired.
func (r Reader) Mutes() (mutes []cfs.Mute) {
	txn.List(r.View, schema.PrefixMute, schema.DecodeMute, func(m cfs.Mute) { mutes = append(mutes, m) })
	return mutes
}

func (ed Editor) setMute(op *cfs.Op) cfs.Kind {
	switch m, ok := schema.DecodeMute(op.Value); {
	case ed.Level() < cfs.LevelMutes || !cfs.ValidCheckCode(op.Name):
		return cfs.Invalid
	case len(op.Value) == 0:
		ed.Delete(schema.MuteKey(op.Name))
	case !ok || m.Code != op.Name:
		return cfs.Invalid
	default:
		ed.Put(schema.MuteKey(op.Name), op.Value)
	}
	if len(ed.Mutes()) > cfs.MaxMutes {
		return cfs.NoSpace
	}
	return cfs.KindOK
}
