package auth

import (
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// groupKeys caches the keys of the encrypted groups, because every client asks for all of them when
// it starts and when it meets a new group. The zero value is empty, and is safe for concurrent use.
type groupKeys struct {
	mu         sync.Mutex
	mapVersion uint64
	all        []*wirepb.GroupKey
	byGroup    map[cfs.PGID]*wirepb.GroupKey // A group's data key and salt never change.
}

// list returns the key of every encrypted group. The caller must not modify the result.
func (c *groupKeys) list(log control.Log, unwrap func(cfs.DataKey) ([]byte, error)) ([]*wirepb.GroupKey, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := log.View(func(r fsm.Reader) error {
		m, err := fsm.MapOf(r, log.Map())
		if err != nil || m.Version == c.mapVersion {
			return err
		}
		return c.updateLocked(r, m, unwrap)
	})
	if err != nil {
		return nil, err
	}
	return c.all, nil
}

// updateLocked derives the keys of the new groups of m, and forgets those of the removed ones.
func (c *groupKeys) updateLocked(r fsm.Reader, m *cfs.Map, unwrap func(cfs.DataKey) ([]byte, error)) error {
	keys, err := fsm.DataKeys(r)
	if err != nil {
		return err
	}
	secrets := make(map[cfs.KeyID][]byte, len(keys))
	for _, k := range keys {
		if secrets[k.ID], err = unwrap(k); err != nil {
			return err
		}
	}
	var all []*wirepb.GroupKey
	byGroup := make(map[cfs.PGID]*wirepb.GroupKey, len(c.byGroup))
	for i := range m.Groups {
		g := &m.Groups[i]
		secret, encrypted := secrets[g.Key]
		if !encrypted {
			continue
		}
		key := c.byGroup[g.ID]
		if key == nil {
			if key, err = deriveGroupKey(secret, *g); err != nil {
				return err
			}
		}
		all, byGroup[g.ID] = append(all, key), key
	}
	c.mapVersion, c.all, c.byGroup = m.Version, all, byGroup
	return nil
}

func deriveGroupKey(secret []byte, g cfs.PG) (*wirepb.GroupKey, error) {
	key, err := hkdf.Key(sha256.New, secret, g.Salt[:], fmt.Sprint("claudefs group ", uint32(g.ID)), masterkey.KeyBytes)
	return &wirepb.GroupKey{Group: uint32(g.ID), Salt: g.Salt[:], Key: key}, err
}
