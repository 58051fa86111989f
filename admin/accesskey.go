package admin

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// The lengths of a new access key's parts, which are those of AWS because some clients check them.
const (
	accessKeyIDLength = 20
	secretLength      = 40
)

// CreateAccessKey stores a new S3 access key with the name, user and groups of k, and returns it
// with its random ID and secret.
func (c *Client) CreateAccessKey(ctx context.Context, k cfs.AccessKey) (cfs.AccessKey, error) {
	k.ID = ("CFS" + rand.Text())[:accessKeyIDLength]
	k.Secret = (rand.Text() + rand.Text())[:secretLength]
	k.CreatedNS = time.Now().UnixNano()
	err := k.Check()
	if err == nil {
		_, err = c.accessKeys(ctx, wirepb.AccessKeys_ADD, k)
	}
	if err != nil {
		return cfs.AccessKey{}, err
	}
	return k, nil
}

// AccessKeys returns the S3 access keys in the order of their IDs, without their secrets.
func (c *Client) AccessKeys(ctx context.Context) ([]cfs.AccessKey, error) {
	var keys []cfs.AccessKey
	for after := ""; ; after = keys[len(keys)-1].ID {
		page, err := c.accessKeys(ctx, wirepb.AccessKeys_LIST, cfs.AccessKey{ID: after})
		if err != nil {
			return nil, err
		}
		if len(page) == 0 {
			return keys, nil
		}
		for _, m := range page {
			keys = append(keys, wire.AccessKeyFromPB(m))
		}
	}
}

// RemoveAccessKey deletes an S3 access key. Gateways stop accepting it within seconds.
func (c *Client) RemoveAccessKey(ctx context.Context, id string) error {
	if !cfs.ValidAccessKeyID(id) {
		return cfs.Errorf("", cfs.Usage, `invalid access key ID %q: want letters and digits, as shown by "cfs admin s3key list"`, id)
	}
	_, err := c.accessKeys(ctx, wirepb.AccessKeys_REMOVE, cfs.AccessKey{ID: id})
	return err
}

func (c *Client) accessKeys(ctx context.Context, action wirepb.AccessKeys_Action, k cfs.AccessKey) ([]*wirepb.AccessKey, error) {
	var reply wirepb.AccessKeysReply
	err := c.conn().CallLeader(ctx, wire.OpAccessKeys, &wirepb.AccessKeys{Action: action, Key: wire.AccessKeyToPB(k)}, &reply)
	return reply.Keys, err
}
