package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/stripeio"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// groupKeyBytes is the size of a group's key.
const groupKeyBytes = 32

// fetchKeys requests the keys of all encrypted groups from the leader.
func (c *Client) fetchKeys(ctx context.Context) (stripeio.GroupKeys, error) {
	var reply wirepb.KeysReply
	if _, err := c.toLeader(ctx, wire.OpKeys, &wirepb.Keys{Action: wirepb.Keys_GROUPS}, &reply); err != nil {
		return nil, err
	}
	keys := make(stripeio.GroupKeys, len(reply.Groups))
	for _, g := range reply.Groups {
		ref := stripeio.GroupRef{ID: cfs.PGID(g.Group)}
		if len(g.Salt) != len(ref.Salt) || len(g.Key) != groupKeyBytes {
			return nil, cfs.Errorf("fetch encryption keys", cfs.BadRequest, "invalid key or salt for group %d", g.Group)
		}
		copy(ref.Salt[:], g.Salt)
		keys[ref] = g.Key
	}
	return keys, nil
}
