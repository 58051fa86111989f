package config

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Reader reads the configuration.
type Reader struct{ *txn.View }

// Editor changes the configuration. Its Writer must belong to the Reader's view.
type Editor struct {
	Reader
	*txn.Writer
}

// Handles reports whether Apply executes operations of a kind.
func Handles(kind cfs.OpKind) bool { return handlers[kind] != nil }

// Apply executes an operation. If it is refused, the caller must roll back.
func (ed Editor) Apply(op *cfs.Op) cfs.Kind { return handlers[op.Kind](ed, op) }

var handlers = [256]func(Editor, *cfs.Op) cfs.Kind{
	cfs.OpSetNode:         func(ed Editor, op *cfs.Op) cfs.Kind { return ed.setNode(&op.Node) },
	cfs.OpSetDevice:       func(ed Editor, op *cfs.Op) cfs.Kind { return ed.setDevice(&op.Device) },
	cfs.OpSetGroups:       Editor.setGroups,
	cfs.OpFeedDone:        func(ed Editor, op *cfs.Op) cfs.Kind { return ed.feedDone(op.Device.ID, op.Device.FeedPos) },
	cfs.OpFillDone:        Editor.fillDone,
	cfs.OpDropGroups:      func(ed Editor, op *cfs.Op) cfs.Kind { return ed.dropGroups(op.Groups) },
	cfs.OpSetReplica:      Editor.setReplica,
	cfs.OpRemoveNode:      func(ed Editor, op *cfs.Op) cfs.Kind { return ed.removeNode(op.Node.ID) },
	cfs.OpSetJob:          func(ed Editor, op *cfs.Op) cfs.Kind { return ed.setJob(op.Job) },
	cfs.OpSetCA:           func(ed Editor, op *cfs.Op) cfs.Kind { return ed.setCA(&op.CA, op.Enrolled) },
	cfs.OpAddToken:        func(ed Editor, op *cfs.Op) cfs.Kind { return ed.addToken(&op.Token) },
	cfs.OpUseToken:        func(ed Editor, op *cfs.Op) cfs.Kind { return ed.useToken(&op.Token, op.Enrolled) },
	cfs.OpSetSettings:     Editor.setSettings,
	cfs.OpRevoke:          func(ed Editor, op *cfs.Op) cfs.Kind { return ed.revokeWithTokens(op.Name) },
	cfs.OpAddAccessKey:    Editor.addAccessKey,
	cfs.OpRemoveAccessKey: Editor.removeAccessKey,
	cfs.OpAddDataKey:      Editor.addDataKey,
	cfs.OpSetInlineLimit:  Editor.setInlineLimit,
	cfs.OpSetGrant:        Editor.setGrant,
	cfs.OpSetClientLimit:  Editor.setClientLimit,
	cfs.OpSetMute:         Editor.setMute,
}
