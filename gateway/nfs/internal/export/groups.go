package export

import (
	"context"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// groupsTTL is how long a user's groups are cached, and maxUsers for how many users.
	groupsTTL = time.Minute
	maxUsers  = 4096
	// maxGroupLookups bounds the lookups that run at once, and groupLookupTimeout each of them.
	maxGroupLookups    = 4
	groupLookupTimeout = 10 * time.Second
)

// groupCache caches the supplementary groups of users.
type groupCache struct {
	lookup func(uid uint32) (groups []uint32, known bool)
	slots  chan struct{}

	mu    sync.Mutex
	users map[uint32]cachedGroups
}

type cachedGroups struct {
	get     func() ([]uint32, bool) // runs the lookup once
	expires time.Time
}

func newGroupCache(lookup func(uint32) ([]uint32, bool)) *groupCache {
	return &groupCache{lookup: lookup, slots: make(chan struct{}, maxGroupLookups), users: map[uint32]cachedGroups{}}
}

// get returns the groups of a user, and whether the user database knows the user.
func (c *groupCache) get(uid uint32) (groups []uint32, known bool) {
	c.mu.Lock()
	u, ok := c.users[uid]
	if now := time.Now(); !ok || now.After(u.expires) {
		if len(c.users) >= maxUsers {
			clear(c.users)
		}
		u = cachedGroups{expires: now.Add(groupsTTL), get: sync.OnceValues(func() ([]uint32, bool) {
			c.slots <- struct{}{}
			defer func() { <-c.slots }()
			return c.lookup(uid)
		})}
		c.users[uid] = u
	}
	c.mu.Unlock()
	return u.get()
}

// systemGroups runs id(1), because package os/user sees neither LDAP nor SSSD without cgo.
func systemGroups(uid uint32) (groups []uint32, known bool) {
	ctx, cancel := context.WithTimeout(context.Background(), groupLookupTimeout)
	defer cancel()
	// The plus sign keeps id from taking the number for a user's name.
	out, err := exec.CommandContext(ctx, "id", "-G", "+"+strconv.FormatUint(uint64(uid), 10)).Output()
	if err != nil {
		return nil, false
	}
	for field := range strings.FieldsSeq(string(out)) {
		gid, err := strconv.ParseUint(field, 10, 32)
		if err != nil {
			return nil, false
		}
		groups = append(groups, uint32(gid))
	}
	return groups, true
}
