package raftmeta

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/lease"
	"github.com/claudefs/claudefs/wire"
)

// ignoresQuotas reports whether a command comes from a client that is too old to enforce the
// cluster's quotas.
func ignoresQuotas(m *cfs.Map, c *cfs.Command, p *wire.Peer) bool {
	return c.Session != 0 && p != nil && p.Levels.Max < cfs.LevelVolumes && m.Volumes.Quotas
}

// legacyCommand is peerCommand for a client that ignores quotas. Without an exclusive lease such a
// client commits before close returns, so those commits can be refused. In a full volume it is
// therefore asked to return its leases.
func (n *Node) legacyCommand(ctx context.Context, c *cfs.Command, p *wire.Peer) (*cfs.Reply, error) {
	for i := range c.Ops {
		op := &c.Ops[i]
		_, writeBack := fsm.Fenced(op)
		op.CheckQuota = !writeBack && (op.Kind == cfs.OpCreate || op.Kind == cfs.OpWrite)
	}
	body, err := proto.Marshal(wire.CommandToPB(c))
	if err != nil {
		return nil, cfs.E("command", cfs.BadRequest, err)
	}
	reply, err := n.peerCommand(ctx, c, p, body)
	if err != nil {
		return nil, err
	}
	if reply.Kind == cfs.QuotaExceeded {
		reply.Kind = cfs.NoSpace
	}
	if ls := n.leading.Load(); ls != nil {
		if err := ls.recallInFullVolumes(c.Session, reply); err != nil {
			n.log.Warn("cannot check the quotas of an older client", "session", uint64(c.Session), "err", err)
		}
	}
	return reply, nil
}

// recallInFullVolumes recalls a session's exclusive leases on the inodes of a reply whose volumes
// have no room. It does not wait for them.
func (ls *leaderState) recallInFullVolumes(id cfs.SessionID, reply *cfs.Reply) error {
	var full []cfs.Ino
	err := ls.host.View(func(v fsm.Reader) error {
		for i := range reply.Results {
			for _, a := range [...]*cfs.Attr{&reply.Results[i].Attr, &reply.Results[i].Dir} {
				if a.Owner != id || a.Nlink == 0 {
					continue
				}
				room, err := fsm.Room(v, a.Volume)
				if err != nil {
					return err
				}
				if room.Bytes == 0 || room.Inodes == 0 {
					full = append(full, a.Ino)
				}
			}
		}
		return nil
	})
	if len(full) > 0 {
		ls.leases.mu.Lock()
		defer ls.leases.mu.Unlock()
		for _, i := range full {
			ls.leases.t.Recall(nil, id, lease.Exclusive, i, ls.leases.now())
		}
	}
	return err
}
