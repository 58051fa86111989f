package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// GatewayKey returns a 32-byte secret that is the same for all gateways of the cluster, and differs
// for each purpose. It needs the gateway, admin or storage role.
func (c *Client) GatewayKey(ctx context.Context, purpose string) ([]byte, error) {
	if purpose == "" {
		return nil, cfs.Errorf("get gateway key", cfs.Usage, "the purpose is empty")
	}
	var reply wirepb.GatewaysReply
	if _, err := c.conn.Call(ctx, wire.OpGateways, &wirepb.Gateways{KeyPurpose: purpose}, &reply); err != nil {
		return nil, err
	}
	return reply.Key, nil
}

// Announce lists the client as a gateway for as long as it sends heartbeats. The leader fills in
// g.Session and g.Name. Like GatewayKey, it needs a suitable role.
func (c *Client) Announce(ctx context.Context, g cfs.Gateway) error {
	m := wire.GatewayToPB(g)
	if _, err := wire.GatewayFromPB(m); err != nil {
		return err
	}
	// The role is checked first, because a rejected announcement would fail every heartbeat.
	if _, err := c.Gateways(ctx); err != nil {
		return err
	}
	c.sessions.Gateway.Store(m)
	c.leases.HeartbeatNow()
	return nil
}

// Gateways returns the live gateways, ordered by protocol and address. The list is incomplete for a
// moment after a change of leader. Like GatewayKey, it needs a suitable role.
func (c *Client) Gateways(ctx context.Context) ([]cfs.Gateway, error) {
	var reply wirepb.GatewaysReply
	_, err := c.conn.Call(ctx, wire.OpGateways, &wirepb.Gateways{}, &reply)
	if err != nil {
		return nil, err
	}
	list := make([]cfs.Gateway, len(reply.Gateways))
	for i, m := range reply.Gateways {
		if list[i], err = wire.GatewayFromPB(m); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// AccessKey returns an S3 access key with its secret, or cfs.NotFound. The result is not cached. It
// needs the gateway or admin role.
func (c *Client) AccessKey(ctx context.Context, id string) (cfs.AccessKey, error) {
	const op = "get access key"
	if !cfs.ValidAccessKeyID(id) {
		return cfs.AccessKey{}, cfs.E(op, cfs.NotFound, nil)
	}
	var reply wirepb.AccessKeysReply
	req := &wirepb.AccessKeys{Action: wirepb.AccessKeys_GET, Key: &wirepb.AccessKey{Id: id}}
	if _, err := c.conn.Call(ctx, wire.OpAccessKeys, req, &reply); err != nil {
		return cfs.AccessKey{}, err
	}
	if len(reply.Keys) != 1 {
		return cfs.AccessKey{}, cfs.Errorf(op, cfs.BadRequest, "the reply has %d keys", len(reply.Keys))
	}
	k := wire.AccessKeyFromPB(reply.Keys[0])
	return k, k.Check()
}

// RequireLevel returns cfs.Unavailable if the cluster is below a feature level. It waits for a new
// cluster, which chooses its level when it forms.
func (c *Client) RequireLevel(ctx context.Context, level cfs.Level) error {
	for c.maps.Current().Level < level {
		if err := c.maps.Refresh(ctx); err != nil {
			return err
		}
		switch m := c.maps.Current(); {
		case len(m.Addrs) == 0:
			ctxtime.Sleep(ctx, session.MaxBackoff)
		case m.Level < level:
			return cfs.Errorf("", cfs.Unavailable,
				`needs feature level %d, but the cluster is at level %d: upgrade every server, then run "cfs admin upgrade finish"`, level, m.Level)
		}
	}
	return nil
}
