package auth

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// accessKeyPage bounds the keys in one reply to a listing.
const accessKeyPage = 256

// ServeAccessKeys reads or changes the S3 access keys. A storage node may manage keys, because it
// forwards the requests of its unix socket, but only gateways and administrators get a secret.
func (s *Service) ServeAccessKeys(ctx context.Context, r *wire.Request) (wire.Response, error) {
	const op = "access keys"
	var m wirepb.AccessKeys
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	also := cfs.RoleStorage
	if m.Action == wirepb.AccessKeys_GET {
		also = cfs.RoleGateway
	}
	if err := CheckRole(s.log.Map(), r.Peer, op, func(role cfs.Role) bool { return role == cfs.RoleAdmin || role == also }); err != nil {
		return wire.Response{}, err
	}
	if err := s.log.Confirm(ctx, op); err != nil {
		return wire.Response{}, err
	}
	reply := &wirepb.AccessKeysReply{}
	var err error
	switch k := wire.AccessKeyFromPB(m.Key); m.Action {
	case wirepb.AccessKeys_GET:
		reply.Keys, err = s.readAccessKeys(k.ID, 1)
		if err == nil && (len(reply.Keys) == 0 || reply.Keys[0].Id != k.ID) {
			err = noAccessKey(k.ID)
		}
	case wirepb.AccessKeys_LIST:
		reply.Keys, err = s.readAccessKeys(k.ID+"\x00", accessKeyPage)
		for _, listed := range reply.Keys {
			listed.Secret = ""
		}
	case wirepb.AccessKeys_ADD:
		err = s.addAccessKey(ctx, &k)
	case wirepb.AccessKeys_REMOVE:
		err = s.removeAccessKey(ctx, k.ID)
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

func (s *Service) readAccessKeys(from string, limit int) (list []*wirepb.AccessKey, err error) {
	err = s.log.View(func(v fsm.Reader) error {
		keys, err := fsm.AccessKeys(v, from, limit)
		for _, k := range keys {
			list = append(list, wire.AccessKeyToPB(k))
		}
		return err
	})
	return list, err
}

func (s *Service) addAccessKey(ctx context.Context, k *cfs.AccessKey) error {
	if err := k.Check(); err != nil {
		return err
	}
	reply, err := s.log.Propose(ctx, fsm.AddAccessKeyOp(k))
	switch {
	case err != nil:
		return err
	case reply.Kind == cfs.NoSpace:
		return cfs.Errorf("", cfs.TooBig, "the cluster has its limit of %d access keys: remove one first", cfs.MaxAccessKeys)
	case reply.Kind != cfs.KindOK:
		return cfs.E("add access key "+k.ID, reply.Kind, nil)
	}
	s.cfg.Logger.Info("added an access key", "id", k.ID, "uid", k.UID, "gid", k.GID)
	return nil
}

func (s *Service) removeAccessKey(ctx context.Context, id string) error {
	if !cfs.ValidAccessKeyID(id) {
		return noAccessKey(id)
	}
	reply, err := s.log.Propose(ctx, cfs.Op{Kind: cfs.OpRemoveAccessKey, Name: id})
	switch {
	case err != nil:
		return err
	case reply.Kind == cfs.NotFound:
		return noAccessKey(id)
	case reply.Kind != cfs.KindOK:
		return cfs.E("remove access key "+id, reply.Kind, nil)
	}
	s.cfg.Logger.Info("removed an access key", "id", id)
	return nil
}
