package sim

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// homeDir is in every grant, and limitedDir in none.
	homeDir, limitedDir = "/policies/home", "/policies/limited"
	// limitedUser has a quota in limitedDir.
	limitedUser = 7
	// probeTimeout ends a probe that a fault or a removed grant blocks.
	probeTimeout = time.Second

	noLimit = width(math.MaxUint64)
)

var (
	grantNames  = []string{"red", "blue"}
	grantedDirs = []string{"/policies/x", "/policies/y"}
)

// policyLoad changes grants and quotas at both sites, and checks against a policyModel that no site
// allows more than was granted. Any of its calls may fail.
type policyLoad struct {
	*run
	dirs map[string]cfs.Ino

	mu      sync.Mutex
	files   []witness
	probers []*prober
}

// witness is a file that is written once. A site that has it must have the earlier policies of its
// writer, and must not have those that follow its removal.
type witness struct {
	dir, name        string
	written, removed siteSpan
	synced           bool
}

// prober is a confined machine. It reads without a cache, because a grant does not protect what a
// client has read already.
type prober struct {
	enrolment siteSpan
	grant     string
	queries   *wire.Leader
	writer    *client.Client
}

func startPolicies(ctx context.Context, r *run) func(*mount) {
	w, first := &policyLoad{run: r, dirs: map[string]cfs.Ino{}}, r.sites[0]
	top := first.steady[0].mkdir(cfs.RootIno, "policies")
	for _, dir := range append([]string{homeDir, limitedDir}, grantedDirs...) {
		w.dirs[dir] = first.steady[0].mkdir(top, path.Base(dir))
	}
	r.policyModel.change(first, map[string]width{"quota": noLimit, "user quota": noLimit}, func() effect { return confirmed })
	for _, dir := range grantedDirs { // A new grant would otherwise wait for its volume to arrive.
		first.limit(dir, cfs.Quota{})
	}
	for _, name := range grantNames {
		w.setGrant(within(callTimeout), first, name, true, r.rng)
	}
	r.drain()
	for _, s := range r.sites {
		for _, name := range grantNames {
			w.enrol(s, name)
		}
		r.repeat(ctx, 1500*time.Millisecond, func(ctx context.Context, rng *rand.Rand) { w.administer(ctx, s, rng) })
		r.repeat(ctx, 300*time.Millisecond, func(_ context.Context, rng *rand.Rand) { w.probeWrite(s, rng) })
		r.repeat(ctx, 2*time.Second, func(_ context.Context, rng *rand.Rand) { w.enrol(s, pick(rng, grantNames...)) })
	}
	r.policyLoad = w
	w.watch(ctx)
	return func(m *mount) { w.sweep(m.site) }
}

// watch probes both sites until ctx ends. It prefers the newest files, whose policies may be in
// transit.
func (w *policyLoad) watch(ctx context.Context) {
	for _, s := range w.sites {
		w.repeat(ctx, 25*time.Millisecond, func(_ context.Context, rng *rand.Rand) {
			files, probers := w.state(s)
			if len(files) > 0 && len(probers) > 0 {
				w.probeRead(pick(rng, probers...), pick(rng, files[max(0, len(files)-pick(rng, 4, 4, 16)):]...))
			}
		})
		w.repeat(ctx, 200*time.Millisecond, func(_ context.Context, rng *rand.Rand) { w.probeQuotas(s, rng) })
	}
}

// sweep makes each prober of a site try each file.
func (w *policyLoad) sweep(s *site) {
	for _, name := range grantNames {
		w.enrol(s, name)
	}
	files, probers := w.state(s)
	for _, p := range probers {
		for _, f := range files {
			if kind := cfs.KindOf(w.probeRead(p, f)); kind == cfs.Denied || kind == cfs.Timeout {
				break
			}
		}
	}
	w.probeQuotas(s, w.rng)
}

// state returns all files, and the probers of a site.
func (w *policyLoad) state(s *site) ([]witness, []*prober) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.files), slices.DeleteFunc(slices.Clone(w.probers), func(p *prober) bool { return p.enrolment.site != s })
}

// administer changes a policy, and then writes files that it must protect.
func (w *policyLoad) administer(ctx context.Context, s *site, rng *rand.Rand) {
	if rng.IntN(2) == 0 { // The data delays what follows, so that a policy could overtake it.
		err := s.steady[1].writeFile(ctx, w.dirs[homeDir], "backlog-"+s.name, 0, content(rng.Uint64(), 0, 256<<10))
		w.world.Log.Info("STEP write a backlog", "at", s.name, "err", err)
	}
	switch name := pick(rng, grantNames...); rng.IntN(10) {
	case 0:
		w.removeGrant(ctx, s, name)
		if rng.IntN(2) == 0 {
			w.setGrant(ctx, s, name, true, rng)
		}
	case 1, 2:
		w.setQuota(ctx, s, rng)
	case 3:
		w.setUserQuota(ctx, s, rng)
	default:
		if err := w.setGrant(ctx, s, name, false, rng); cfs.KindOf(err) == cfs.NotFound {
			w.setGrant(ctx, s, name, true, rng)
		}
	}
	for _, dir := range grantedDirs {
		w.write(ctx, s, dir)
	}
}

// command runs a command that sets some policies. The command must fail unless it has set them.
func (w *policyLoad) command(s *site, what string, widths map[string]width, run func() error) (err error) {
	w.policyModel.change(s, widths, func() effect {
		switch err = run(); cfs.KindOf(err) {
		case cfs.KindOK:
			return confirmed
		case cfs.NotFound, cfs.Exists, cfs.Invalid, cfs.ReadOnly:
			return unconfirmed
		}
		return pending
	})
	w.world.Log.Info("COMMAND "+what, "at", s.name, "sets", widths, "err", err)
	return err
}

var errReplaced = cfs.Errorf("", cfs.Invalid, "the site has another value")

// unique returns a value near base that no other command uses, so that each command is a change.
func (w *policyLoad) unique(base uint64) uint64 { return base + uint64(w.policyModel.now()) }

// setGrant creates or replaces a grant. It first removes some files from the directories that the
// grant will have.
func (w *policyLoad) setGrant(ctx context.Context, s *site, name string, create bool, rng *rand.Rand) error {
	g := admin.Grant{Name: name, ReadWrite: []string{homeDir}, Limit: admin.RateLimit{Ops: w.unique(100_000)}}
	widths := map[string]width{}
	for _, dir := range grantedDirs {
		mode := pick(rng, cfs.GrantNone, cfs.GrantNone, cfs.GrantReadOnly, cfs.GrantReadWrite)
		if widths[name+dir] = width(mode); mode == cfs.GrantReadOnly {
			g.ReadOnly = append(g.ReadOnly, dir)
		} else if mode == cfs.GrantReadWrite {
			g.ReadWrite = append(g.ReadWrite, dir)
		}
		if mode != cfs.GrantNone {
			w.removeNewest(ctx, s, dir)
		}
	}
	if create {
		widths[name] = 1
		return w.command(s, "grant create", widths, func() error { return errorOf(s.Admin.CreateGrant(ctx, g)) })
	}
	return w.command(s, "grant set", widths, func() error { return errorOf(s.Admin.SetGrant(ctx, g)) })
}

func (w *policyLoad) removeGrant(ctx context.Context, s *site, name string) {
	widths := map[string]width{name: 0}
	for _, dir := range grantedDirs {
		widths[name+dir] = width(cfs.GrantNone)
	}
	w.command(s, "grant remove", widths, func() error { return errorOf(s.Admin.RemoveGrant(ctx, name)) })
}

func (w *policyLoad) anyQuota(rng *rand.Rand) cfs.Quota {
	return cfs.Quota{Bytes: w.unique(uint64(1+rng.IntN(8)) << 30)}
}

// setQuota creates, changes or removes the volume at limitedDir.
func (w *policyLoad) setQuota(ctx context.Context, s *site, rng *rand.Rand) {
	if rng.IntN(4) == 0 {
		w.command(s, "volume remove", map[string]width{"quota": noLimit, "user quota": noLimit}, func() error {
			return errorOf(s.Admin.RemoveVolume(ctx, limitedDir, admin.Options{}))
		})
		return
	}
	quota := w.anyQuota(rng)
	w.command(s, "volume set", map[string]width{"quota": width(quota.Bytes)}, func() error {
		v, err := s.Admin.SetQuota(ctx, limitedDir, quota)
		if cfs.KindOf(err) == cfs.Invalid {
			v, err = s.Admin.CreateVolume(ctx, limitedDir, quota, admin.Options{})
		}
		if err == nil && v.QuotaBytes != quota.Bytes {
			return errReplaced
		}
		return err
	})
}

func (w *policyLoad) setUserQuota(ctx context.Context, s *site, rng *rand.Rand) {
	o := cfs.OwnerQuota{Kind: cfs.OwnerUser, ID: limitedUser, Quota: w.anyQuota(rng)}
	w.command(s, "user quota", map[string]width{"user quota": width(o.Quota.Bytes)}, func() error {
		if err := s.Admin.SetOwnerQuota(ctx, limitedDir, o, admin.Options{}); err != nil {
			return err
		}
		if limits, err := s.limits(ctx); err != nil || limits["user quota"] != width(o.Quota.Bytes) {
			return errReplaced
		}
		return nil
	})
}

// limits returns the quotas of limitedDir.
func (s *site) limits(ctx context.Context) (map[string]width, error) {
	limits := map[string]width{"quota": noLimit, "user quota": noLimit}
	v, err := s.Admin.Volume(ctx, limitedDir)
	if cfs.KindOf(err) == cfs.Invalid {
		return limits, nil
	} else if err != nil {
		return nil, err
	}
	if v.QuotaBytes > 0 {
		limits["quota"] = width(v.QuotaBytes)
	}
	owners, err := s.Admin.OwnerQuotas(ctx, v)
	for _, o := range owners {
		if o.Kind == cfs.OwnerUser && o.ID == limitedUser && o.Quota.Bytes > 0 {
			limits["user quota"] = width(o.Quota.Bytes)
		}
	}
	return limits, err
}

// timed runs a call, and returns its span.
func (w *policyLoad) timed(s *site, call func() error) (siteSpan, error) {
	start := w.policyModel.now()
	err := call()
	return siteSpan{s, span{start, w.policyModel.now()}}, err
}

func (w *policyLoad) write(ctx context.Context, s *site, dir string) {
	f := witness{dir: dir, name: fmt.Sprint(s.name, w.unique(0))}
	var err error
	f.written, err = w.timed(s, func() error { return s.steady[1].writeFile(ctx, w.dirs[dir], f.name, 0, []byte(f.name)) })
	f.synced = err == nil
	add(&w.mu, &w.files, f)
	w.world.Log.Info("STEP write "+path.Join(dir, f.name), "at", s.name, "err", err)
}

// removeNewest removes the last file that the site has written to a directory. Removing a file of
// the other site could conflict with its write, which would bring it back.
func (w *policyLoad) removeNewest(ctx context.Context, s *site, dir string) {
	files, _ := w.state(s)
	for _, f := range slices.Backward(files) {
		if f.dir != dir || f.written.site != s || !f.synced || f.removed.site != nil {
			continue
		}
		m := s.steady[1]
		removed, err := w.timed(s, func() error {
			if err := m.Unlink(ctx, root, w.dirs[dir], f.name); err != nil {
				return err
			}
			return m.SyncDir(ctx, w.dirs[dir])
		})
		if w.world.Log.Info("STEP remove "+path.Join(dir, f.name), "at", s.name, "err", err); err == nil {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.files = slices.DeleteFunc(w.files, func(other witness) bool { return other.name == f.name })
			f.removed = removed
			w.files = append(w.files, f)
		}
		return
	}
}

// enrol adds a prober for the present grant of a name. A site keeps two for each name, so that one
// can belong to a grant that was removed.
func (w *policyLoad) enrol(s *site, grant string) {
	p, ctx := &prober{grant: grant}, within(3*time.Second)
	var token *admin.Token
	var err error
	p.enrolment, err = w.timed(s, func() (err error) {
		token, err = s.Admin.CreateTokenWith(ctx, cfs.RoleClient, time.Hour, admin.TokenOptions{Grant: grant})
		return err
	})
	if err == nil {
		err = w.connect(ctx, p, token.Token)
	}
	if w.world.Log.Info("STEP enrol for "+grant, "at", s.name, "err", err); err != nil {
		return
	}
	w.mu.Lock()
	same := slices.DeleteFunc(slices.Clone(w.probers), func(o *prober) bool { return o.enrolment.site != s || o.grant != grant })
	retired := same[:max(0, len(same)-1)]
	w.probers = append(slices.DeleteFunc(w.probers, func(o *prober) bool { return slices.Contains(retired, o) }), p)
	w.mu.Unlock()
	for _, o := range retired {
		_ = o.writer.Close(within(probeTimeout)) // Its grant may be gone.
	}
}

func (w *policyLoad) connect(ctx context.Context, p *prober, token string) error {
	s := p.enrolment.site
	h, err := s.EnrolWith(ctx, token)
	if err != nil {
		return err
	}
	cfg := client.Config{MemoryBytes: client.MinMemoryBytes, NoExclusiveLeases: true}
	if p.writer, err = client.New(ctx, h.ClientConfig(cfg)); err != nil {
		return err
	}
	w.t.Cleanup(func() { _ = p.writer.Close(within(probeTimeout)) }) // It may be closed or cut off.
	p.queries = s.leaderFrom(h)
	return nil
}

// judge checks an access that has succeeded.
func (w *policyLoad) judge(p *prober, dir string, mode cfs.GrantMode, o observation, what string) {
	w.world.Log.Debug("PROBE "+what, "at", o.site.name, "grant", p.grant)
	if w.policyModel.cutOff(p.grant, p.enrolment, o) {
		w.violated("site %s: a client of the removed grant %s could %s", o.site.name, p.grant, what)
	} else if limit := w.policyModel.bound(p.grant+dir, o); limit < width(mode) {
		w.violated("site %s: grant %s has at most mode %d for %s, but its client could %s", o.site.name, p.grant, limit, dir, what)
	}
}

// lookUp returns an error unless the leader shows an entry to a client.
func lookUp(leader *wire.Leader, e entry) error {
	query := wire.QueryToPB(&cfs.Query{Kind: cfs.QueryLookup, Dir: e.dir, Name: e.name})
	var reply wirepb.Answer
	if _, err := leader.Call(within(probeTimeout), wire.OpQuery, query, &reply); err != nil {
		return err
	}
	if reply.GetAttr().GetIno() == 0 {
		return cfs.NotFound
	}
	return nil
}

func (w *policyLoad) probeRead(p *prober, f witness) error {
	at, err := w.timed(p.enrolment.site, func() error { return lookUp(p.queries, entry{w.dirs[f.dir], f.name}) })
	if err != nil {
		return err
	}
	w.judge(p, f.dir, cfs.GrantReadOnly, observation{at, f.written, f.removed}, "find "+f.name)
	if f.written.site != at.site {
		w.world.Log.Info(crossedGrant)
	}
	return nil
}

// newestArrival returns the write of one of the other site's last files, if s has that file.
func (w *policyLoad) newestArrival(ctx context.Context, s *site, rng *rand.Rand) siteSpan {
	files, _ := w.state(s)
	files = slices.DeleteFunc(files, func(f witness) bool { return f.written.site == s || f.removed.site != nil })
	if len(files) == 0 {
		return siteSpan{}
	}
	f := pick(rng, files[max(0, len(files)-3):]...)
	if _, err := s.Admin.Lookup(ctx, path.Join(f.dir, f.name)); err != nil {
		return siteSpan{}
	}
	return f.written
}

func (w *policyLoad) probeWrite(s *site, rng *rand.Rand) {
	_, probers := w.state(s)
	if len(probers) == 0 {
		return
	}
	ctx, p, dir, name := within(probeTimeout), pick(rng, probers...), pick(rng, grantedDirs...), fmt.Sprint("probe", w.unique(0))
	written := w.newestArrival(ctx, s, rng)
	at, err := w.timed(s, func() error {
		return errorOf(p.writer.Create(ctx, root, w.dirs[dir], name, cfs.ModeRegular|0o644, 0, "", true))
	})
	if err == nil {
		w.judge(p, dir, cfs.GrantReadWrite, observation{siteSpan: at, written: written}, "create "+name)
	}
}

func (w *policyLoad) probeQuotas(s *site, rng *rand.Rand) {
	ctx, start := within(probeTimeout), w.policyModel.now()
	written := w.newestArrival(ctx, s, rng)
	var limits map[string]width
	at, err := w.timed(s, func() (err error) {
		limits, err = s.limits(ctx)
		return err
	})
	if err != nil || w.policyModel.rolledBackSince(s, start) {
		return
	}
	for _, policy := range names(limits) {
		o := observation{siteSpan: at}
		if limits[policy] != noLimit { // A new volume arrives with the data, and its quotas follow.
			o.written = written
		}
		if bound := w.policyModel.bound(policy, o); limits[policy] > bound {
			w.violated("site %s: the %s is %d bytes, but at most %d were granted", s.name, policy, limits[policy], bound)
		}
	}
}

// during probes both sites while a disaster runs. The receiver may be nil.
func (w *policyLoad) during(disaster func()) {
	if w != nil {
		ctx, stop := context.WithCancel(w.t.Context())
		defer w.workers.Wait()
		defer stop()
		w.watch(ctx)
	}
	disaster()
}

// willSetAside records that a disconnected site is going to become a copy of its peer. That undoes
// a volume whose creation the peer has not received, and so its quotas. The receiver may be nil.
func (w *policyLoad) willSetAside(s *site) {
	if w == nil {
		return
	}
	if _, err := s.peer().Admin.Volume(within(callTimeout), limitedDir); cfs.KindOf(err) == cfs.Invalid {
		w.policyModel.change(s, map[string]width{"quota": noLimit, "user quota": noLimit}, func() effect { return unconfirmed })
	}
}

// churn changes policies at one stage of a disaster, and creates a grant that the other site has
// never had. The receiver may be nil.
func (w *policyLoad) churn(s *site) {
	if w == nil {
		return
	}
	name := fmt.Sprint("new", w.unique(0))
	w.setGrant(within(callTimeout), s, name, true, s.rng)
	w.enrol(s, name)
	for range 4 {
		w.administer(within(callTimeout), s, s.rng)
	}
}

func TestAccessIsNeverWiderThanGranted(t *testing.T) {
	p := twoSites()
	p.TLS, p.PairWorkloads = true, []string{"policies"}
	p.Faults, p.Disaster, p.Duration = []string{"split sites"}, "failover, set aside", 15*time.Second
	p.Bandwidth = 256 << 10
	simulate(t, p, func(r *run) {
		r.execute()
		r.wantReached(crossedGrant)
	})
}
