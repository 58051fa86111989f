package node

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/revocation"
	"github.com/claudefs/claudefs/wire"
)

// guardEvery is the interval between checks for expired certificates.
const guardEvery = time.Second

// errRevoked marks this server's own refusal of a revoked key. It does not survive the wire, so it
// never matches a peer's refusal of this server.
var errRevoked = errors.New("it was revoked")

func (s *security) checkRevoked(key string) error {
	if key != "" && (*s.revoked.Load())[key] {
		return cfs.Errorf("certificate", cfs.Denied, "%w (key %s)", errRevoked, key)
	}
	return nil
}

// refusals is the content of revokedFile: the revoked keys as of a version of the map.
type refusals struct {
	Version uint64   `json:"map_version"`
	Keys    []string `json:"revoked"`
}

// recall loads the saved revocations and those of the replica, before the server accepts requests.
func (s *security) recall() error {
	if s.store == nil {
		return nil
	}
	path := filepath.Join(s.store.Dir(), revokedFile)
	raw, err := hostfs.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(raw, &s.refused)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return cfs.E(path, cfs.Corrupt, err)
	}
	s.refuse(s.refused.Keys)
	s.follow(s.n.raft.Map())
	return nil
}

// follow applies the revocations in a map, unless newer ones are in effect. Once the state has the
// CA's key, it also deletes node 1's copy.
func (s *security) follow(m *cfs.Map) {
	if m.CA != "" && s.n.cfg.NodeID == 1 {
		s.handOver(m.CA)
	}
	known := *s.revoked.Load()
	switch {
	case m.CA == "" || m.Version < s.refused.Version:
	case m.Access.Revoked == 0:
		s.setRevoked(m.Version, m.Revoked)
	case slices.ContainsFunc(m.Revoked, func(key string) bool { return !known[key] }):
		s.setRevoked(m.Version, slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.refused.Keys, m.Revoked)))))
	}
}

// followUnlisted fetches the revocations that the map lacks, if they have changed.
func (s *security) followUnlisted(ctx context.Context, m *cfs.Map) {
	if m.Access.Revoked == 0 || m.Access.Version == s.unlistedAt || m.Version < s.refused.Version {
		return
	}
	keys, err := revocation.All(ctx, m, s.n.ask)
	if err != nil {
		s.n.log.Debug("cannot fetch the revoked keys", "err", err)
		return
	}
	s.unlistedAt = m.Access.Version
	s.setRevoked(m.Version, keys)
}

// setRevoked replaces the revoked keys, and saves them for the next start.
func (s *security) setRevoked(version uint64, keys []string) {
	if slices.Equal(keys, s.refused.Keys) {
		return
	}
	s.refused = refusals{version, keys}
	s.refuse(keys)
	raw, err := json.Marshal(s.refused)
	if err == nil {
		err = durable.Replace(filepath.Join(s.store.Dir(), revokedFile), raw)
	}
	if err != nil {
		s.n.log.Error("cannot save the list of revoked keys", "err", err)
	}
}

// refuse rejects the keys from now on, and closes their connections.
func (s *security) refuse(keys []string) {
	revoked := make(map[string]bool, len(keys))
	for _, key := range keys {
		revoked[key] = true
	}
	if s.revoked.Store(&revoked); len(keys) > 0 {
		s.cutInvalid()
	}
}

// cutInvalid closes the connections whose certificates are revoked or have expired.
func (s *security) cutInvalid() {
	if s.store == nil {
		return
	}
	s.n.server.Cut(s.checkCertificate)
	for _, p := range s.n.pools {
		p.Cut(s.checkCertificate)
	}
}

// checkCertificate returns why a connection must end, or nil. Expiry is a transient error, because
// the peer may have a renewed certificate for its next connection.
func (s *security) checkCertificate(p *wire.Peer) error {
	if p.Expires != 0 && s.n.cfg.now().Unix() > p.Expires {
		return cfs.Errorf("", cfs.Unavailable, "the connection's certificate has expired (key %s)", p.Key)
	}
	return s.checkRevoked(p.Key)
}
