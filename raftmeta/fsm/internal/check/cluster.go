package check

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/config"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// cluster checks counters, sessions and the cluster map.
func (c *checker) cluster() {
	c.each(schema.PrefixCounter, func(k, v []byte) {
		switch name := string(k[1:]); {
		case !schema.Valid(k, v):
			c.fault("counter %s has an invalid length of %d bytes", name, len(v))
		case len(v) == 8:
			c.counters[name] = binary.LittleEndian.Uint64(v)
		}
	})
	c.level = max(cfs.LevelBase, cfs.Level(c.counters[schema.Level]))
	c.sized(schema.PrefixSession, 9, func(k, v []byte) {
		s, ok := schema.DecodeSession(v)
		if !ok || schema.Uint64(k[1:]) >= c.counters[schema.NextSession] {
			c.fault("invalid session record %x", k)
			return
		}
		c.sessions[cfs.SessionID(schema.Uint64(k[1:]))] = s
	})
	c.sized(schema.PrefixNode, 3, func(k, v []byte) {
		if n, ok := schema.DecodeNode(v); !ok || n.ID != cfs.NodeID(binary.BigEndian.Uint16(k[1:])) {
			c.fault("invalid node record %x", k)
		}
	})
	c.sized(schema.PrefixMember, 3, func(k, v []byte) {
		if m, ok := schema.DecodeMember(v); !ok || m.ID != cfs.NodeID(binary.BigEndian.Uint16(k[1:])) {
			c.fault("invalid member record %x", k)
		}
	})
	c.sized(schema.PrefixDevice, 5, func(k, v []byte) {
		if d, ok := schema.DecodeDevice(v); !ok || uint32(d.ID) != schema.Uint32(k[1:]) || d.FeedPos >= c.counters[schema.FeedNext] {
			c.fault("invalid device record %x", k)
		}
	})
	rules := config.Reader{View: c.state}.GroupRules(c.level)
	c.sized(schema.PrefixGroup, 5, func(k, v []byte) {
		g, ok := schema.DecodePG(v)
		if !ok || uint32(g.ID) != schema.Uint32(k[1:]) || uint64(g.ID) >= c.counters[schema.NextPG] {
			c.fault("invalid group record %x", k)
			return
		}
		c.groups[g.ID] = &groupCount{geometry: g.Geometry}
		if rules.Check(g) != cfs.KindOK {
			c.fault("group %+v violates the placement rule", *g)
		}
		if g.Key != 0 && !c.has(schema.DataKeyKey(g.Key)) {
			c.fault("group %d is encrypted with key %d, which does not exist", g.ID, g.Key)
		}
	})
	c.sized(schema.PrefixJob, 5, func(k, v []byte) {
		if j, ok := schema.DecodeJob(v); !ok || uint32(j.Device) != schema.Uint32(k[1:]) || !schema.ValidJob(j) || !c.has(schema.DeviceKey(j.Device)) {
			c.fault("invalid job record %x", k)
		}
	})
}

// identity checks the CA, tokens and keys.
func (c *checker) identity() {
	var count [256]int
	c.each(schema.PrefixIdentity, func(k, v []byte) {
		if len(k) > 2 {
			count[k[1]]++
		}
		if !schema.Valid(k, v) {
			c.fault("invalid identity record %x", k)
		}
	})
	tokens, revoked, enrolled := count[schema.IdentityToken], count[schema.IdentityRevoked], count[schema.IdentityEnrolled]
	c.counter(schema.Unlisted, uint64(count[schema.IdentityUnlisted]))
	if tokens > config.MaxTokens || revoked > config.MaxRevoked && c.level < cfs.LevelMaintenance || enrolled > config.MaxEnrolled {
		c.fault("%d tokens, %d revoked keys and %d enrolled keys; the limits are %d, %d and %d", tokens, revoked, enrolled, config.MaxTokens, config.MaxRevoked, config.MaxEnrolled)
	}
}

// mutes checks the mutes of health checks.
func (c *checker) mutes() {
	c.each(schema.PrefixMute, func(k, v []byte) {
		if !schema.Valid(k, v) || c.level < cfs.LevelMutes {
			c.fault("invalid mute record %x", k)
		}
	})
}

// useGaps checks the gaps in the record of reads. Their directories may have been removed.
func (c *checker) useGaps() {
	c.each(schema.PrefixUseGap, func(k, v []byte) {
		if !schema.Valid(k, v) || c.level < cfs.LevelContainment {
			c.fault("invalid use gap record %x", k)
		}
	})
}
