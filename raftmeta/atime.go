package raftmeta

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
)

func setsAccessTime(op cfs.Op) bool { return op.Kind == cfs.OpSetAttr && op.Mask == cfs.SetRelatime }

// skipRedundantAtimes points the updates of access times that are no longer due at a missing
// inode, and returns the command's encoding. All readers of a file send such an update, and each
// would recall the leases and pages of all others.
func skipRedundantAtimes(s *state, c *cfs.Command, body []byte) ([]byte, error) {
	if !slices.ContainsFunc(c.Ops, setsAccessTime) {
		return body, nil
	}
	changed := false
	err := s.view(func(v kv.View) error {
		for i, op := range c.Ops {
			if !setsAccessTime(op) {
				continue
			}
			a, err := fsm.Inode(v, op.Ino)
			if err != nil {
				return err
			}
			if a.Ino != 0 && a.Owner == 0 && !a.AtimeDue(op.Attr.AtimeNS) {
				c.Ops[i].Ino, changed = fsm.NoIno, true
			}
		}
		return nil
	})
	if err != nil || !changed {
		return body, err
	}
	return proto.Marshal(wire.CommandToPB(c))
}
