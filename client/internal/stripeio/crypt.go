package stripeio

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/ctr"
)

const (
	stripeKeyBytes = 32
	// cipherSlots is the number of expanded stripe keys that are cached, about 600 bytes each. It
	// covers small random reads of 16 GiB in full stripes.
	cipherSlots = 4096
)

// GroupRef identifies an encrypted group. The ID alone does not, because a recovery can reuse it.
type GroupRef struct {
	ID   cfs.PGID
	Salt [16]byte
}

// GroupKeys holds the keys of the encrypted groups.
type GroupKeys map[GroupRef][]byte

// keyCache holds the group keys, and the ciphers of recently used stripes.
type keyCache struct {
	fetching chan struct{} // a lock that can be waited for with a context
	groups   atomic.Pointer[GroupKeys]
	ciphers  [cipherSlots]atomic.Pointer[stripeCipher]
}

// stripeCipher encrypts one stripe with AES-256-CTR. A nil *stripeCipher means plain text.
type stripeCipher struct {
	group GroupRef
	id    cfs.StripeID
	block cipher.Block
}

// apply stores src, which lies at off in the stripe, encrypted or decrypted in dst.
func (s *stripeCipher) apply(dst, src []byte, off uint32) {
	if s == nil {
		copy(dst, src)
		return
	}
	ctr.XOR(s.block, dst, src, uint64(off))
}

// cipherFor returns the cipher of a stripe in g. It returns ErrShardMissing if the group no longer
// exists.
func (c *Client) cipherFor(ctx context.Context, g *cfs.PG, id cfs.StripeID) (*stripeCipher, error) {
	if s, ok := c.knownCipher(g, id); ok {
		return s, nil
	}
	ref := GroupRef{g.ID, g.Salt}
	groupKey, err := c.groupKey(ctx, ref)
	if err != nil {
		return nil, err
	}
	return c.keys.derive(ref, groupKey, id)
}

// knownCipher is like cipherFor, but returns false if that would have to fetch the group's key.
func (c *Client) knownCipher(g *cfs.PG, id cfs.StripeID) (*stripeCipher, bool) {
	if g == nil || g.Key == 0 {
		return nil, true
	}
	ref := GroupRef{g.ID, g.Salt}
	if s := c.keys.slot(id).Load(); s != nil && s.id == id && s.group == ref {
		return s, true
	}
	groupKey := c.keys.lookUp(ref)
	if groupKey == nil {
		return nil, false
	}
	s, err := c.keys.derive(ref, groupKey, id)
	return s, err == nil
}

func (k *keyCache) slot(id cfs.StripeID) *atomic.Pointer[stripeCipher] {
	const spread = 0x9e3779b97f4a7c15 // Different sessions start at different slots.
	return &k.ciphers[(uint64(id.Session)*spread+id.Counter)%cipherSlots]
}

// derive computes and caches the cipher of a stripe.
func (k *keyCache) derive(ref GroupRef, groupKey []byte, id cfs.StripeID) (*stripeCipher, error) {
	info := binary.LittleEndian.AppendUint64([]byte("claudefs stripe "), uint64(id.Session))
	key, err := hkdf.Expand(sha256.New, groupKey, string(binary.LittleEndian.AppendUint64(info, id.Counter)), stripeKeyBytes)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	s := &stripeCipher{ref, id, block}
	k.slot(id).Store(s)
	return s, nil
}

// groupKey returns a group's key, and fetches all keys if it is not cached.
func (c *Client) groupKey(ctx context.Context, ref GroupRef) ([]byte, error) {
	const op = "fetch encryption keys"
	if key := c.keys.lookUp(ref); key != nil {
		return key, nil
	}
	select {
	case c.keys.fetching <- struct{}{}:
	case <-ctx.Done():
		return nil, ctxsync.Error(ctx, op)
	}
	defer func() { <-c.keys.fetching }()
	if key := c.keys.lookUp(ref); key != nil {
		return key, nil
	}
	if c.cfg.FetchKeys == nil {
		return nil, cfs.Errorf(op, cfs.Unsupported, "this client cannot use encrypted groups")
	}
	keys, err := c.cfg.FetchKeys(ctx)
	if err != nil {
		return nil, err
	}
	c.keys.groups.Store(&keys)
	if key := keys[ref]; key != nil {
		return key, nil
	}
	c.refreshMap(ctx)
	return nil, cfs.E(op, cfs.Unavailable, ErrShardMissing)
}

func (k *keyCache) lookUp(ref GroupRef) []byte {
	if keys := k.groups.Load(); keys != nil {
		return (*keys)[ref]
	}
	return nil
}

// stripeOff returns the position of the read's first byte in its stripe.
func (rd *shardRead) stripeOff() uint32 {
	return uint32(rd.r.Shard)*rd.group.Geometry.ShardSize(rd.extent.StripeLen) + rd.r.DataOff
}
