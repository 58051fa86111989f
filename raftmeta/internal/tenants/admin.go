package tenants

import (
	"context"
	"regexp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Below these rates one system call could wait for many seconds.
const minOpsLimit, minBytesLimit = 10, 1 << 20

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// Execute changes a grant or a rate limit, and describes the result for the administrator.
func (s *Service) Execute(ctx context.Context, m *wirepb.Admin) (string, error) {
	if err := s.log.Confirm(ctx, "admin"); err != nil {
		return "", err
	}
	if err := control.CheckLevel(&cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpSetGrant}}}, s.log.Map().Level); err != nil {
		return "", err
	}
	if err := s.checkCA(); err != nil {
		return "", err
	}
	if level := s.log.Map().Level; m.Privileged != nil && !*m.Privileged && level < cfs.LevelDurability {
		return "", cfs.Errorf("", cfs.Unsupported, `unprivileged grants need feature level %d, but the cluster is at level %d: `+
			`upgrade every server, then run "cfs admin upgrade finish"`, cfs.LevelDurability, level)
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
		return s.create(ctx, &want, m.Privileged)
	case old == nil:
		return "", cfs.Errorf("", cfs.NotFound, `there is no grant %q: see "cfs admin grant list"`, want.Name)
	case verb == wire.VerbGrantRemove:
		return writer{Service: s}.remove(ctx, old)
	default:
		if want.Unprivileged = old.Unprivileged; m.Privileged != nil {
			want.Unprivileged = !*m.Privileged
		}
		return s.change(ctx, old, &want)
	}
}

func (s *Service) checkCA() error {
	if s.log.Map().CA == "" {
		return cfs.Errorf("", cfs.Unsupported, "grants and rate limits need certificates, but the cluster has no CA: it was created with --tls off, or is still forming")
	}
	return nil
}

// find returns the grant with a name, or nil.
func (s *Service) find(name string) (*cfs.Grant, error) {
	r, err := control.Read(s.log, fsm.ReadAccessRules)
	if i := slices.IndexFunc(r.Grants, func(g cfs.Grant) bool { return g.Name == name }); i >= 0 {
		return &r.Grants[i], err
	}
	return nil, err
}

// create stores a new grant. privileged is nil unless the administrator has chosen.
func (s *Service) create(ctx context.Context, g *cfs.Grant, privileged *bool) (string, error) {
	if !validName.MatchString(g.Name) {
		return "", cfs.Errorf("", cfs.Invalid, "invalid name %q: want up to 63 letters, digits, dots, hyphens and underscores, starting with a letter or digit", g.Name)
	}
	g.ID, g.Generation, g.ChangedNS, g.Ancestors = newID(), 0, 0, nil
	if err := checkLimit(g.Limit); err != nil {
		return "", err
	}
	level, text := s.log.Map().Level, "created grant "+g.Name
	wantsUnprivileged := privileged == nil || !*privileged
	g.Unprivileged = wantsUnprivileged && level >= cfs.LevelDurability
	if wantsUnprivileged && !g.Unprivileged { // An older server could not decode the flag.
		text += `; warning: it is privileged until you finish the upgrade, and run "cfs admin grant set ` + g.Name + ` --privileged=false"`
	}
	if err := s.prepare(ctx, g, nil, level >= cfs.LevelPolicies); err != nil {
		return "", err
	}
	return text, writer{Service: s}.store(ctx, g)
}

// change gives a grant the limit and the privileges of want, and its volumes if it has any.
func (s *Service) change(ctx context.Context, old, want *cfs.Grant) (string, error) {
	if err := checkLimit(want.Limit); err != nil {
		return "", err
	}
	next, text := *old, "changed grant "+old.Name
	if next.Limit, next.Unprivileged = want.Limit, want.Unprivileged; len(want.Volumes) == 0 {
		return text, writer{Service: s}.store(ctx, &next)
	}
	next.Volumes = want.Volumes
	if err := s.prepare(ctx, &next, old.Volumes, old.Ancestors != nil); err != nil {
		return "", err
	}
	warning, err := writer{Service: s}.replace(ctx, old, &next)
	return text + warning, err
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
