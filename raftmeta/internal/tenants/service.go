package tenants

import (
	"context"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/internal/ticket"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Config configures a Service.
type Config struct {
	// SyncSessions returns when the selected sessions have the current map and have committed their
	// dirty data.
	SyncSessions func(ctx context.Context, selected func(*fsm.Session) bool) error
	// Isolate copies rows into stripes of their own volumes. It may leave out some.
	Isolate func(context.Context, []cfs.MixedRow) error
	// ReadExtents fills a buffer with the bytes of extents. A freed stripe is cfs.Stale.
	ReadExtents func(context.Context, []cfs.Extent, []byte) error
}

// Service enforces and changes grants and rate limits during one term. It is safe for concurrent
// use.
type Service struct {
	log    control.Log
	cfg    Config
	cached atomic.Pointer[rules]
	// loading is held while the rules are rebuilt, so that concurrent requests do it once.
	loading chanlock.Mutex
	shares  shares

	fullOwners control.ScanCache[map[cfs.VolumeID]int]
	faults     control.ScanCache[[]cfs.GrantFault]
	ending     control.ScanCache[[]fsm.EndingToken]
}

// New returns a service.
func New(log control.Log, cfg Config) *Service { return &Service{log: log, cfg: cfg} }

// rules is one version of the grants and rate limits. It is immutable.
type rules struct {
	gates   map[cfs.GrantID]*Gate
	limits  map[string]cfs.RateLimit // by key
	encoded *wirepb.AccessRules
}

// rules returns the rules of the current map.
func (s *Service) rules() (*rules, error) {
	version := s.log.Map().Access.Version
	if r := s.cached.Load(); r != nil && r.encoded.Version >= version {
		return r, nil
	}
	s.loading.Lock()
	defer s.loading.Unlock()
	if r := s.cached.Load(); r != nil && r.encoded.Version >= version {
		return r, nil
	}
	stored, err := control.Read(s.log, fsm.ReadAccessRules)
	if err != nil {
		return nil, err
	}
	ca, err := control.Read(s.log, fsm.ReadCA)
	if err != nil {
		return nil, err
	}
	r := &rules{gates: map[cfs.GrantID]*Gate{}, limits: map[string]cfs.RateLimit{}, encoded: &wirepb.AccessRules{Version: stored.Version}}
	volumes := new(versioned[*fsm.VolumeTree])
	for _, g := range stored.Grants {
		key, err := ticket.Key(ca.Key, &g)
		if err != nil {
			return nil, err
		}
		issuer, err := ticket.NewIssuer(key)
		if err != nil {
			return nil, err
		}
		r.gates[g.ID] = &Gate{log: s.log, mixed: mixedReader{cfg: &s.cfg}, grant: g, tickets: issuer, volumes: volumes}
		r.encoded.Grants = append(r.encoded.Grants, &wirepb.GrantRule{Id: uint64(g.ID), TicketKey: key, Limit: wire.RateLimitToPB(g.Limit)})
	}
	for _, l := range stored.Clients {
		r.limits[l.Key] = l.Limit
		r.encoded.Clients = append(r.encoded.Clients, &wirepb.ClientLimit{Key: []byte(l.Key), Limit: wire.RateLimitToPB(l.Limit)})
	}
	s.cached.Store(r)
	return r, nil
}

// AccessRules returns what a server must enforce, or nil if it knows that version.
func (s *Service) AccessRules(known uint64) (*wirepb.AccessRules, error) {
	r, err := s.rules()
	if err != nil || r.encoded.Version == known {
		return nil, err
	}
	return r.encoded, nil
}

// Gate returns the gate of a grant. The error is of kind cfs.Denied if the grant has been removed.
func (s *Service) Gate(id cfs.GrantID) (*Gate, error) {
	r, err := s.rules()
	if err != nil {
		return nil, err
	}
	if r.gates[id] == nil {
		return nil, cfs.Errorf("certificate", cfs.Denied, "its grant was removed")
	}
	return r.gates[id], nil
}
