package raftmeta

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// accessKeyPage bounds the keys in one reply to a listing.
const accessKeyPage = 256

// serveAccessKeys reads or changes the S3 access keys. A storage node may manage keys, because it
// forwards the requests of its unix socket, but only gateways and administrators get a secret.
func (n *Node) serveAccessKeys(ctx context.Context, r *wire.Request) (wire.Response, error) {
	const op = "access keys"
	var m wirepb.AccessKeys
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	also := cfs.RoleStorage
	if m.Action == wirepb.AccessKeys_GET {
		also = cfs.RoleGateway
	}
	if err := n.checkRole(r.Peer, op, func(role cfs.Role) bool { return role == cfs.RoleAdmin || role == also }); err != nil {
		return wire.Response{}, err
	}
	if err := n.confirm(ctx, op); err != nil {
		return wire.Response{}, err
	}
	reply := &wirepb.AccessKeysReply{}
	var err error
	switch k := wire.AccessKeyFromPB(m.Key); m.Action {
	case wirepb.AccessKeys_GET:
		reply.Keys, err = n.readAccessKeys(k.ID, 1)
		if err == nil && (len(reply.Keys) == 0 || reply.Keys[0].Id != k.ID) {
			err = noAccessKey(k.ID)
		}
	case wirepb.AccessKeys_LIST:
		reply.Keys, err = n.readAccessKeys(k.ID+"\x00", accessKeyPage)
		for _, listed := range reply.Keys {
			listed.Secret = ""
		}
	case wirepb.AccessKeys_ADD:
		err = n.addAccessKey(ctx, &k)
	case wirepb.AccessKeys_REMOVE:
		err = n.removeAccessKey(ctx, k.ID)
	default:
		err = cfs.Errorf(op, cfs.Unsupported, "unknown action %d", m.Action)
	}
	if err != nil {
		return wire.Response{}, err
	}
	return wire.Response{Body: reply}, nil
}

func noAccessKey(id string) error {
	return cfs.Errorf("", cfs.NotFound, "no access key has the ID %.32q", id)
}

func (n *Node) readAccessKeys(from string, limit int) (list []*wirepb.AccessKey, err error) {
	err = n.state.view(func(v kv.View) error {
		keys, err := fsm.AccessKeys(v, from, limit)
		for _, k := range keys {
			list = append(list, wire.AccessKeyToPB(k))
		}
		return err
	})
	return list, err
}

func (n *Node) addAccessKey(ctx context.Context, k *cfs.AccessKey) error {
	if err := k.Check(); err != nil {
		return err
	}
	reply, err := n.own(ctx, fsm.AddAccessKeyOp(k))
	switch {
	case err != nil:
		return err
	case reply.Kind == cfs.NoSpace:
		return cfs.Errorf("", cfs.TooBig, "the cluster has its limit of %d access keys: remove one first", cfs.MaxAccessKeys)
	case reply.Kind != cfs.KindOK:
		return cfs.E("add access key "+k.ID, reply.Kind, nil)
	}
	n.log.Info("added an access key", "id", k.ID, "uid", k.UID, "gid", k.GID)
	return nil
}

func (n *Node) removeAccessKey(ctx context.Context, id string) error {
	if !cfs.ValidAccessKeyID(id) {
		return noAccessKey(id)
	}
	reply, err := n.own(ctx, cfs.Op{Kind: cfs.OpRemoveAccessKey, Name: id})
	switch {
	case err != nil:
		return err
	case reply.Kind == cfs.NotFound:
		return noAccessKey(id)
	case reply.Kind != cfs.KindOK:
		return cfs.E("remove access key "+id, reply.Kind, nil)
	}
	n.log.Info("removed an access key", "id", id)
	return nil
}
