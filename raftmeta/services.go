package raftmeta

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/auth"
	"github.com/claudefs/claudefs/raftmeta/internal/backups"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// These handlers decode and authorize a request, and pass it to one of the leader's services.

// serveVolumes serves wire.OpVolumes.
func (n *Node) serveVolumes(ctx context.Context, r *wire.Request) (wire.Response, error) {
	var m wirepb.Command
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	c, err := wire.CommandFromPB(&m)
	if err != nil {
		return wire.Response{}, err
	}
	if err := n.confirm(ctx, "volumes"); err != nil {
		return wire.Response{}, err
	}
	ls := n.leading.Load()
	if ls == nil {
		return wire.Response{}, n.notLeader("volumes")
	}
	reply, err := ls.volumes.Serve(ctx, c)
	if err != nil {
		return wire.Response{}, err
	}
	return wire.Response{Body: wire.ReplyToPB(reply)}, nil
}

// serveBackup serves wire.OpBackup.
func (n *Node) serveBackup(ctx context.Context, r *wire.Request) (wire.Response, error) {
	const op = "backup"
	m := &wirepb.Backup{}
	if err := r.Decode(m); err != nil {
		return wire.Response{}, err
	}
	if err := auth.CheckRole(n.Map(), r.Peer, op, func(role cfs.Role) bool { return role == cfs.RoleAdmin || role == cfs.RoleStorage }); err != nil {
		return wire.Response{}, err
	}
	ls := n.leading.Load()
	if ls == nil {
		return wire.Response{}, n.notLeader(op)
	}
	reply, err := ls.backups.Serve(ctx, m)
	if err == nil {
		return wire.Response{Body: reply}, nil
	}
	if n.leading.Load() != ls {
		err = n.notLeader(op)
	}
	return wire.Response{}, err
}

// serveSpace serves wire.OpSpace.
func (n *Node) serveSpace(ctx context.Context, r *wire.Request) (wire.Response, error) {
	const op = "space"
	var m wirepb.Space
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	if err := n.confirm(ctx, op); err != nil {
		return wire.Response{}, err
	}
	ls := n.leading.Load()
	if ls == nil {
		return wire.Response{}, n.notLeader(op)
	}
	reply, err := ls.census.Serve(ctx, &m)
	if n.leading.Load() != ls {
		err = n.notLeader(op)
	}
	return respond(reply, err)
}

// Backups returns the backup records that this replica has applied, oldest first.
func (n *Node) Backups() ([]cfs.Backup, error) { return control.Read(n.raftLog, fsm.Backups) }

// FileBackupRuns returns the results of "cfs backup create" that this replica has applied.
func (n *Node) FileBackupRuns() (backup.FileRuns, error) {
	return control.Read(n.raftLog, func(r fsm.Reader) (backup.FileRuns, error) { return backups.FileRuns(r, n.Map().Identity) })
}

// serveKeys answers wire.OpKeys.
func (n *Node) serveKeys(ctx context.Context, r *wire.Request) (wire.Response, error) {
	const op = "keys"
	var m wirepb.Keys
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	if err := auth.CheckKeyAction(n.Map(), r.Peer, m.Action); err != nil {
		return wire.Response{}, err
	}
	if err := n.confirm(ctx, op); err != nil {
		return wire.Response{}, err
	}
	ls := n.leading.Load()
	if ls == nil {
		return wire.Response{}, n.notLeader(op)
	}
	if m.Action == wirepb.Keys_ACCESS {
		rules, err := ls.tenants.AccessRules(m.KnownAccessVersion)
		return respond(&wirepb.KeysReply{Access: rules}, err)
	}
	return respond(ls.dataKeys.Serve(ctx, &m))
}

// Authority returns the CA that this replica has applied, or nil if there is none yet.
func (n *Node) Authority() (*cfs.CA, error) { return control.Read(n.raftLog, fsm.ReadCA) }

// respond converts the result of a service to that of a handler.
func respond(body proto.Message, err error) (wire.Response, error) {
	if err != nil {
		return wire.Response{}, err
	}
	return wire.Response{Body: body}, nil
}
