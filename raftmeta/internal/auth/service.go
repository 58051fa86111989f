package auth

import (
	"crypto/hkdf"
	"crypto/sha256"
	"log/slog"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/clustertime"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// Config configures a Service.
type Config struct {
	ClusterID    string
	CertLifetime time.Duration // zero means pki.DefaultLifetime
	Time         func() clustertime.Reading
	Key          func() string // returns the ID of this server's key; nil if it has none
	Logger       *slog.Logger
}

// Service issues credentials. On a follower its requests fail with cfs.NotLeader.
type Service struct {
	log control.Log
	cfg Config
}

// New returns a service.
func New(log control.Log, cfg Config) *Service { return &Service{log: log, cfg: cfg} }

const gatewayKeyBytes = 32

// GatewayKey derives a key from the CA's private key, so it needs no state of its own and survives
// whatever the CA does. A cluster without TLS has no secret and trusts every peer; its key comes
// from its random identity, which a gateway's clients do not see.
func (s *Service) GatewayKey(purpose string) ([]byte, error) {
	const op = "get gateway key"
	ca, err := control.Read(s.log, fsm.ReadCA)
	if err != nil {
		return nil, err
	}
	var secret []byte
	switch m := s.log.Map(); {
	case ca != nil && !ca.Off:
		secret = ca.Key
	case ca == nil || !fsm.Formed(m.Nodes):
		return nil, control.StillForming(op)
	case m.Level < cfs.LevelLayouts:
		return nil, cfs.Errorf(op, cfs.Unsupported, `the cluster is at feature level %d: upgrade every server, then run "cfs admin upgrade finish"`, m.Level)
	case m.Identity == cfs.UUID{}:
		return nil, control.StillForming(op)
	default:
		secret = m.Identity[:]
	}
	return hkdf.Key(sha256.New, secret, nil, "claudefs gateway key: "+purpose, gatewayKeyBytes)
}
