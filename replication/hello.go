package replication

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/replication/internal/link"
)

// hello returns this site's part of a handshake.
func (l *leader) hello(ctx context.Context) (link.Trust, []byte, error) {
	s, err := l.activeSettings(ctx)
	if err != nil {
		return link.Trust{}, nil, err
	}
	r, err := l.ownReport(s)
	return s.trust, r.encodeFor(nil), err
}

// checkHello accepts or refuses an authenticated peer.
func (l *leader) checkHello(p link.Peer) error {
	peer, err := decodeReport(p.Hello)
	if err != nil {
		return err
	}
	if err := l.stored.Load().checkPeer(p, peer); err != nil {
		return err
	}
	if p.Pairing == link.Established {
		l.notePeer(peer, true)
	}
	return nil
}

// checkPeer returns the reason why the sites cannot replicate. Both sites show it, so it names
// them. The link has already refused a peer with this site's name.
func (s *settings) checkPeer(p link.Peer, peer *report) error {
	own := s.trust.Site()
	switch {
	case peer.level < cfs.LevelReplication:
		return errLevel(p.Site, peer.level)
	case peer.idHash != s.idHash:
		return cfs.Errorf("", cfs.Invalid, "the ID maps differ: %s has %s and %s has %s; give both sites the same file with --id-map",
			own, cmp.Or(s.idHash, "none"), p.Site, cmp.Or(peer.idHash, "none"))
	case p.Pairing == link.Admit && !isEmpty(peer):
		return errNotEmpty(p.Site)
	case p.Pairing == link.Admitted && peer.pairing == 0,
		p.Pairing == link.Established && (peer.pairing != s.Pairing || peer.site == s.Site):
		return cfs.Errorf("", cfs.WrongCluster, "%s and %s belong to different pairings: rebuild one of them and pair them again", own, p.Site)
	}
	return s.checkIDMapSites(p.Site)
}

// isEmpty reports whether a site has no inode but its root.
func isEmpty(r *report) bool { return r.status.Inodes <= 1 }

func errLevel(site string, level cfs.Level) error {
	return cfs.Errorf("", cfs.Unsupported, `replication needs feature level %d, but %s is at level %d: upgrade every server, then run "cfs admin upgrade finish"`,
		cfs.LevelReplication, site, level)
}

// pair stores a new pairing. The inviting site does so first, and chooses its number.
func (l *leader) pair(_ context.Context, p link.Peer, old, trust link.Trust) error {
	peer, err := decodeReport(p.Hello)
	if err != nil {
		return err
	}
	own, err := l.ownReport(l.stored.Load())
	if err != nil {
		return err
	}
	err = l.update(func(next *settings) error {
		if next.trust != old {
			return cfs.Errorf("", cfs.Conflict, "the settings of %s changed during the handshake", old.Site())
		}
		if next.trust = trust; p.Pairing == link.Admit {
			// A new pair shares its policies, and one with a rebuilt site goes on as before.
			if shared := next.Pairing == 0 || next.Policies.Shared(); shared && min(own.level, peer.level) >= cfs.LevelSharedPolicies {
				next.Policies = firstShared
			} else {
				next.Policies = 0
			}
			next.Pairing = 1 + rand.Uint64N(math.MaxUint64)
		} else {
			next.Pairing, next.Site, next.Join = peer.pairing, 1-peer.site, &peer.status.Counters
			next.ReadOnly, next.JoinReadOnly = next.JoinReadOnly, false
			if next.Policies, err = l.joiningEpoch(); err != nil {
				return err
			}
		}
		next.Names[next.Site], next.Names[1-next.Site] = trust.Site(), p.Site
		return nil
	})
	if err == nil {
		l.cfg.Logger.Info("paired with another site", "peer", p.Site)
	}
	return err
}
