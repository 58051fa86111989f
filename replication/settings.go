package replication

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/idmap"
	"github.com/claudefs/claudefs/replication/internal/link"
	"github.com/claudefs/claudefs/replication/internal/localsite"
)

// maxIDMapBytes bounds the canonical form of an ID map, and leaves room for the other settings.
const maxIDMapBytes = repl.MaxConfigBytes - 8<<10

// settings is the stored configuration, with its opaque fields parsed. It is immutable once it is
// published.
type settings struct {
	repl.Config
	trust  link.Trust
	ids    *idmap.Map // nil for the identity
	idHash string     // empty for the identity
	// reconnects counts the changes in this term after which the link must shake hands again.
	reconnects int
	// restarts counts those after which the streams must start again.
	restarts int
}

func (s *settings) needsLink() bool {
	return s.trust.Peer() != "" || !s.trust.InviteExpires().IsZero()
}

func (s *settings) clearIDMap() { s.IDMap, s.ids, s.idHash = nil, nil, "" }

// translator returns the map from the peer's IDs to this site's, or nil for the identity.
func (s *settings) translator() localsite.IDMap {
	if s.ids == nil {
		return nil
	}
	ids, _ := s.ids.To(s.trust.Site()) // The commands accept only a map that names this site.
	return ids
}

// setIDMap parses an ID map file.
func (s *settings) setIDMap(file []byte) error {
	m, err := idmap.Parse(file)
	if err != nil {
		return err
	}
	if s.IDMap = m.Canonical(); len(s.IDMap) > maxIDMapBytes {
		return cfs.Errorf("ID map", cfs.TooBig, "the entries take %d bytes, the limit is %d: use ranges", len(s.IDMap), maxIDMapBytes)
	}
	sum := sha256.Sum256(s.IDMap)
	s.ids, s.idHash = m, hex.EncodeToString(sum[:8])
	return nil
}

// checkIDMapSites returns an error if there is an ID map that lacks a column for one of the sites.
// It ignores an empty name.
func (s *settings) checkIDMapSites(sites ...string) error {
	if s.ids == nil {
		return nil
	}
	for _, site := range sites {
		if have := s.ids.Sites(); site != "" && site != have[0] && site != have[1] {
			return cfs.Errorf("", cfs.Invalid, "the ID map is for the sites %.64q and %.64q, not for %q", have[0], have[1], site)
		}
	}
	return nil
}

// reload publishes the settings in the state.
func (l *leader) reload() error {
	s := &settings{}
	err := l.view(func(r fsm.Replica) { s.Config = r.Config() })
	if err == nil {
		s.trust, err = link.ParseTrust(s.Trust)
	}
	if err == nil && len(s.IDMap) > 0 {
		err = s.setIDMap(s.IDMap)
	}
	if err == nil {
		l.stored.Store(s)
	}
	return err
}

// update stores the settings that edit makes of a copy of the current ones. Only the leader changes
// them, and it waits for the outcome as long as it leads, so its copy is never stale.
func (l *leader) update(edit func(next *settings) error) error {
	l.updating.Lock()
	defer l.updating.Unlock()
	old := l.stored.Load()
	next := *old
	if old.trust.Site() != "" {
		next.Target = l.target(old)
	}
	if err := edit(&next); err != nil {
		return err
	}
	if next.Pairing != old.Pairing {
		next.Promoted, next.Held = false, false
	}
	next.Trust = next.trust.Bytes()
	if next.reconnects == old.reconnects && bytes.Equal(repl.Encode(&next.Config), repl.Encode(&old.Config)) {
		return nil
	}
	next.Revision++
	kind, err := l.site.Propose(l.ctx, cfs.Op{Kind: cfs.OpSetReplication, Value: repl.Encode(&next.Config)})
	if err != nil {
		return err
	}
	if kind != cfs.KindOK {
		return explainRejection(kind, &next)
	}
	next.Join, next.Clock, next.Transition = nil, 0, repl.Transition{} // These are not stored.
	l.stored.Store(&next)
	l.changed.Notify()
	return nil
}

// explainRejection returns the error for settings that the state machine has rejected.
func explainRejection(kind cfs.Kind, s *settings) error {
	switch {
	case kind == cfs.NotEmpty:
		return errNotEmpty(s.trust.Site())
	case kind == cfs.Busy && s.Join != nil:
		return cfs.Errorf("", kind, "%s cannot join while it has clients: stop its mounts and gateways until the sites are paired", s.trust.Site())
	case kind == cfs.Busy:
		return cfs.Errorf("", kind, "%s is still indexing its files after the upgrade: try again later", s.trust.Site())
	}
	return cfs.E("store the replication settings", kind, nil)
}

func errNotEmpty(site string) error {
	return cfs.Errorf("", cfs.NotEmpty, "%s has files, but the site that joins must be empty: create the token on the site that has the data", site)
}
