package auth

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// The default and the maximum lifetime of a token.
const (
	defaultTokenTTL = time.Hour
	maxTokenTTL     = 365 * 24 * time.Hour
)

// CreateToken executes wire.VerbTokenCreate for a peer.
func (s *Service) CreateToken(ctx context.Context, p *wire.Peer, m *wirepb.Admin) (*wirepb.AdminReply, error) {
	const op = "token create"
	role, ttl := cfs.Role(m.Role), defaultTokenTTL
	if m.TtlMs != 0 {
		ttl = time.Duration(min(m.TtlMs, uint64(maxTokenTTL/time.Millisecond)+1)) * time.Millisecond
	}
	switch {
	case m.Role < uint32(cfs.RoleStorage) || m.Role > uint32(cfs.MaxRole):
		return nil, cfs.Errorf("", cfs.Invalid, "invalid role %d: want storage, client, gateway, admin or monitor", m.Role)
	case m.Grant != nil && role != cfs.RoleClient:
		return nil, cfs.Errorf("", cfs.Invalid, "a grant confines only the role client, not %s", role)
	case m.Service != "" && role != cfs.RoleGateway:
		return nil, cfs.Errorf("", cfs.Invalid, "a service needs the role gateway, not %s", role)
	case m.Service != "" && cfs.CheckServiceName(m.Service) != nil:
		return nil, cfs.CheckServiceName(m.Service)
	case m.Uses > 1 && (role == cfs.RoleStorage || role == cfs.RoleAdmin):
		return nil, cfs.Errorf("", cfs.Invalid, "a token with the role %s can be used only once", role)
	case len(m.Text) > cfs.MaxName || pki.Printable(m.Text) != m.Text:
		return nil, cfs.Errorf("", cfs.Invalid, "invalid label: want at most %d bytes of printable text", cfs.MaxName)
	case ttl > maxTokenTTL:
		return nil, cfs.Errorf("", cfs.Invalid, "a token's lifetime must not exceed %d days", maxTokenTTL/(24*time.Hour))
	}
	if err := s.log.Confirm(ctx, op); err != nil {
		return nil, err
	}
	ca, err := control.Read(s.log, fsm.ReadCA)
	switch {
	case err != nil:
		return nil, err
	case ca == nil:
		return nil, cfs.Errorf("", cfs.Unavailable, "the cluster has no CA yet: start every seed node first")
	case ca.Off:
		return nil, cfs.Errorf("", cfs.Unsupported, "the cluster was created with --tls off and needs no tokens")
	}
	now := s.cfg.Time()
	if now.StateIsAhead() && ttl <= now.StateLead {
		return nil, cfs.Errorf("", cfs.Busy, `the token would be expired at once, because the cluster's state is %v ahead of its clocks: see "cfs admin status"`,
			units.FormatDuration(now.StateLead.Round(time.Second)))
	}
	expires := now.Time.Add(ttl)
	t, stored, err := pki.NewTokenFor(ca, role, cfs.GrantID(m.Grant.GetId()), expires)
	if err != nil {
		return nil, err
	}
	stored.ExtraUses, stored.Label, stored.Service = max(m.Uses, 1)-1, m.Text, m.Service
	if s.log.Map().Level >= cfs.LevelDurability {
		stored.Creator = s.callerKey(p)
	}
	access, err := s.describeAccess(&stored)
	if err != nil {
		return nil, err
	}
	if err := control.CommitAs(ctx, s.log, op, cfs.Op{Kind: cfs.OpAddToken, Token: stored}); err != nil {
		return nil, err
	}
	text := fmt.Sprintf("created token %s with %s, valid until %s", t.ID, access, expires.UTC().Format(time.RFC3339))
	s.cfg.Logger.Info("admin command executed", "result", text)
	return &wirepb.AdminReply{Text: text, Token: t.String()}, nil
}

// callerKey returns the key that a peer acts with. For root on a server that is the server's key,
// with which a follower has forwarded the request.
func (s *Service) callerKey(p *wire.Peer) string {
	if key := KeyOf(p); key != "" || s.cfg.Key == nil {
		return key
	}
	return s.cfg.Key()
}

// describeAccess returns what a token gives, and to how many machines.
func (s *Service) describeAccess(t *cfs.Token) (string, error) {
	text := "role " + t.Role.String()
	if t.Grant != 0 {
		rules, err := control.Read(s.log, fsm.ReadAccessRules)
		i := slices.IndexFunc(rules.Grants, func(g cfs.Grant) bool { return g.ID == t.Grant })
		if i < 0 {
			return "", cmp.Or[error](err, cfs.Errorf("", cfs.NotFound, `the grant does not exist: see "cfs admin grant list"`))
		}
		text += ", grant " + rules.Grants[i].Name
	}
	if t.Service != "" {
		text += ", service " + t.Service
	}
	if t.ExtraUses > 0 {
		text += fmt.Sprintf(", %d uses", t.ExtraUses+1)
	}
	return text, nil
}

// RemoveToken executes wire.VerbTokenRemove.
func (s *Service) RemoveToken(ctx context.Context, m *wirepb.Admin) (*wirepb.AdminReply, error) {
	switch err := control.CommitAs(ctx, s.log, "token remove", cfs.Op{Kind: cfs.OpUseToken, Token: cfs.Token{ID: m.Text}}); {
	case cfs.KindOf(err) == cfs.NotFound:
		return nil, cfs.Errorf("", cfs.NotFound, `no unused token has the ID %q: see "cfs admin token list"`, m.Text)
	case err != nil:
		return nil, err
	}
	return &wirepb.AdminReply{Text: fmt.Sprintf("removed token %s", m.Text)}, nil
}
