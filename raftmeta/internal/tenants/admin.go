package tenants

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// Clients get this long to commit before their grant is narrowed or removed.
	narrowGrace, removeGrace = 30 * time.Second, 2 * time.Second
	// Below these rates one system call could wait for many seconds.
	minOpsLimit, minBytesLimit = 10, 1 << 20
)

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// Execute changes a grant or a rate limit, and describes the result for the administrator.
func (s *Service) Execute(ctx context.Context, m *wirepb.Admin) (string, error) {
	if err := s.log.Confirm(ctx, "admin"); err != nil {
		return "", err
	}
	if err := control.CheckLevel(&cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpSetGrant}}}, s.log.Map().Level); err != nil {
		return "", err
	}
	if s.log.Map().CA == "" {
		return "", cfs.Errorf("", cfs.Unsupported, "grants and rate limits need certificates, but the cluster has no CA: it was created with --tls off, or is still forming")
	}
	verb := wire.Verb(m.Verb)
	if verb == wire.VerbClientLimitSet {
		return s.setClientLimit(ctx, cfs.ClientLimit{Key: m.Text, Limit: wire.RateLimitFromPB(m.Limit)})
	}
	want, err := wire.GrantFromPB(m.Grant)
	if err != nil {
		return "", err
	}
	switch old, err := s.find(want.Name); {
	case err != nil:
		return "", err
	case verb == wire.VerbGrantCreate && old != nil:
		return "", cfs.Errorf("", cfs.Exists, `grant %q already exists: change it with "cfs admin grant set"`, want.Name)
	case verb == wire.VerbGrantCreate:
		return "created grant " + want.Name, s.create(ctx, &want)
	case old == nil:
		return "", cfs.Errorf("", cfs.NotFound, `there is no grant %q: see "cfs admin grant list"`, want.Name)
	case verb == wire.VerbGrantRemove:
		return s.remove(ctx, old)
	default:
		return s.change(ctx, old, &want)
	}
}

// find returns the grant with a name, or nil.
func (s *Service) find(name string) (*cfs.Grant, error) {
	r, err := control.Read(s.log, fsm.ReadAccessRules)
	if i := slices.IndexFunc(r.Grants, func(g cfs.Grant) bool { return g.Name == name }); i >= 0 {
		return &r.Grants[i], err
	}
	return nil, err
}

func (s *Service) create(ctx context.Context, g *cfs.Grant) error {
	if !validName.MatchString(g.Name) {
		return cfs.Errorf("", cfs.Invalid, "invalid name %q: want up to 63 letters, digits, dots, hyphens and underscores, starting with a letter or digit", g.Name)
	}
	var id [8]byte
	rand.Read(id[:]) // It never fails.
	g.ID, g.Generation, g.ChangedNS, g.Ancestors = cfs.GrantID(binary.BigEndian.Uint64(id[:])>>1|1), 0, 0, nil
	if err := checkLimit(g.Limit); err != nil {
		return err
	}
	if err := s.prepare(ctx, g, nil, s.log.Map().Level >= cfs.LevelPolicies); err != nil {
		return err
	}
	return s.store(ctx, g)
}

// change gives a grant the limit of want, and its volumes if it has any.
func (s *Service) change(ctx context.Context, old, want *cfs.Grant) (string, error) {
	if err := checkLimit(want.Limit); err != nil {
		return "", err
	}
	next, text := *old, "changed grant "+old.Name
	if next.Limit = want.Limit; len(want.Volumes) == 0 {
		return text, s.store(ctx, &next)
	}
	next.Volumes = want.Volumes
	if err := s.prepare(ctx, &next, old.Volumes, old.Ancestors != nil); err != nil {
		return "", err
	}
	next.Volumes = slices.Concat(next.Volumes, lostEarlier(old.Volumes, next.Volumes))
	var lost []cfs.GrantVolume
	err := inScope(s.log, &next, func(scope *fsm.Scope) {
		lost = slices.DeleteFunc(slices.Clone(old.Volumes), func(v cfs.GrantVolume) bool {
			mode, _ := scope.VolumeMode(v.Volume)
			return mode >= v.Mode
		})
	})
	if err == nil && len(lost) > 0 {
		var warning string
		warning, err = s.closeVolumes(ctx, &next, lost, old.Ancestors, narrowGrace)
		next.Volumes, next.Generation, text = append(next.Volumes, atMost(lost, cfs.GrantNone)...), next.Generation+1, text+warning
	}
	if err == nil {
		err = s.store(ctx, &next)
	}
	if err == nil {
		s.sync(ctx, next.ID, removeGrace)
	}
	return text, err
}

// lostEarlier returns the last volumes that a grant has lost and does not regain. Its clients may
// still have files open in them.
func lostEarlier(old, next []cfs.GrantVolume) []cfs.GrantVolume {
	lost := slices.DeleteFunc(slices.Clone(old), func(v cfs.GrantVolume) bool {
		return v.Mode != cfs.GrantNone || slices.ContainsFunc(next, func(o cfs.GrantVolume) bool { return o.Volume == v.Volume })
	})
	return lost[max(0, len(lost)-cfs.MaxGrantVolumes):]
}

// atMost returns copies of volumes that have no higher mode.
func atMost(volumes []cfs.GrantVolume, mode cfs.GrantMode) []cfs.GrantVolume {
	volumes = slices.Clone(volumes)
	for i := range volumes {
		volumes[i].Mode = min(volumes[i].Mode, mode)
	}
	return volumes
}

// closeVolumes stores g together with the volumes that it is about to lose, and lets its clients
// commit what they have accepted for those. It returns a warning if some have not.
func (s *Service) closeVolumes(ctx context.Context, g *cfs.Grant, lost []cfs.GrantVolume, above []cfs.GrantAncestor, grace time.Duration) (string, error) {
	closing := *g
	closing.Volumes, closing.Ancestors = slices.Concat(g.Volumes, atMost(lost, cfs.GrantClosing)), withFormer(g.Ancestors, above)
	err := s.store(ctx, &closing)
	if g.ChangedNS = closing.ChangedNS; err == nil && !s.sync(ctx, g.ID, grace) {
		return fmt.Sprintf("; warning: some clients did not commit within %v, and keep those writes in their recovery directories", grace), nil
	}
	return "", err
}

// sync reports whether a grant's clients have committed and have fetched the map in time.
func (s *Service) sync(ctx context.Context, id cfs.GrantID, grace time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	return s.cfg.SyncSessions(ctx, func(session *fsm.Session) bool { return session.Grant == id }) == nil
}

// store commits a grant, and updates its ChangedNS.
func (s *Service) store(ctx context.Context, g *cfs.Grant) error {
	switch reply, err := s.log.Propose(ctx, fsm.SetGrantOp(g)); {
	case err != nil:
		return err
	case reply.Kind == cfs.NoSpace:
		return cfs.Errorf("", cfs.TooBig, "the cluster has its limit of %d grants: remove one first", cfs.MaxGrants)
	case reply.Kind != cfs.KindOK:
		return cfs.Errorf("", reply.Kind, "another command has changed grant %q meanwhile: try again", g.Name)
	}
	stored, err := s.find(g.Name)
	if stored != nil && stored.Generation == g.Generation {
		g.ChangedNS = stored.ChangedNS
	}
	return err
}

func (s *Service) remove(ctx context.Context, g *cfs.Grant) (string, error) {
	lost := g.Volumes
	g.Volumes = nil
	warning, _ := s.closeVolumes(ctx, g, lost, nil, removeGrace) // Nothing may prevent the removal.
	if err := control.CommitAs(ctx, s.log, "grant remove", cfs.Op{Kind: cfs.OpSetGrant, Index: uint64(g.ID)}); err != nil {
		return "", err
	}
	sessions, err := control.Read(s.log, fsm.Sessions)
	for _, session := range sessions {
		if session.Grant == g.ID && err == nil {
			_, err = s.log.Propose(ctx, cfs.Op{Kind: cfs.OpExpireSession, Sess: session.ID})
		}
	}
	if err != nil {
		warning += "; its sessions will time out"
	}
	return fmt.Sprintf("removed grant %s and its tokens%s", g.Name, warning), nil
}

func checkLimit(l cfs.RateLimit) error {
	if l.Ops != 0 && l.Ops < minOpsLimit || l.Bytes != 0 && l.Bytes < minBytesLimit {
		return cfs.Errorf("", cfs.Invalid, "a rate limit must be at least %d operations or %s per second", minOpsLimit, units.Format(minBytesLimit))
	}
	return nil
}

func (s *Service) setClientLimit(ctx context.Context, l cfs.ClientLimit) (string, error) {
	text := "set the rate limit of key " + l.Key
	switch status, err := control.KeyStatus(s.log, l.Key); {
	case err != nil:
		return "", err
	case l.Limit == cfs.RateLimit{}:
		text = "removed the rate limit of key " + l.Key
	case status.Holder == nil:
		text += `; warning: "cfs admin identity list" does not have this key, so check its ID`
	case !status.Holder.Role.IsClient():
		return "", cfs.Errorf("", cfs.Invalid, "key %s has the role %s, but only clients and gateways can be limited", l.Key, status.Holder.Role)
	}
	if err := checkLimit(l.Limit); err != nil {
		return "", err
	}
	reply, err := s.log.Propose(ctx, fsm.SetClientLimitOp(l))
	switch {
	case err != nil:
	case reply.Kind == cfs.NoSpace:
		err = cfs.Errorf("", cfs.TooBig, "%d clients have rate limits, which is the maximum: remove one first", cfs.MaxClientLimits)
	case reply.Kind != cfs.KindOK:
		err = cfs.Errorf("", reply.Kind, "invalid key ID %q: want %d lowercase hex digits", l.Key, cfs.KeyDigits)
	}
	return text, err
}
