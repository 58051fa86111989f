package policy

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// maxDifferences bounds Summary.Differences.
	maxDifferences = 20
	// maxAttempts bounds how often a round plans a key that an administrator changes meanwhile.
	maxAttempts = 4
)

type keySet map[repl.PolicyKey]bool

func (s keySet) sorted() []repl.PolicyKey {
	return slices.SortedFunc(maps.Keys(s), repl.PolicyKey.Compare)
}

func (s keySet) add(keys ...repl.PolicyKey) {
	for _, k := range keys {
		s[k] = true
	}
}

func (s keySet) set(k repl.PolicyKey, member bool) {
	if delete(s, k); member {
		s[k] = true
	}
}

// round is the state that one round leaves to the next. Apart from peer, one goroutine uses it.
type round struct {
	Config
	peer         peerTable
	listing      *peerTable // replaces peer when it is complete, or nil
	mine, theirs cursor
	epoch        repl.PolicyEpoch // of this site
	tableEpoch   repl.PolicyEpoch // of peer

	dirty     keySet // have changed at either site
	waiting   keySet // for another attempt; see change.waits
	differing keySet

	summary            Summary
	fetchErr, storeErr error
}

func (r *round) view(fn func(*planner)) error {
	return r.State.View(func(v fsm.Reader) error {
		local := fsm.NewReplica(v)
		if local.Pairing() != r.Pairing {
			return cmp.Or[error](local.Err(), cfs.Errorf("", cfs.Unavailable, "the pairing has ended"))
		}
		fn(newPlanner(local, &r.peer))
		return local.Err()
	})
}

// trigger is the reason to start a round.
type trigger uint8

const (
	onChange  trigger = iota // this site's state has changed; the round does not fetch
	onTimer                  // fetchEvery has passed
	onRequest                // a caller waits in Sync
)

// result is how a round has ended.
type result struct {
	skipped bool  // there was no work
	current bool  // the round has fetched and merged the peer's present policies
	err     error // for the callers of Sync
}

// run executes a round: it fetches the peer's changes, merges the keys that have changed, and ends
// this site's doubt.
func (r *round) run(ctx context.Context, why trigger) result {
	doubt, needed, err := r.begin(why)
	if err != nil {
		r.summary.Problem = err
		return result{err: err}
	}
	if !needed {
		return result{skipped: true}
	}
	if why != onChange {
		r.fetchErr, r.storeErr = r.fetch(ctx), nil
		maps.Copy(r.dirty, r.differing) // Those that could not be stored get another attempt.
	}
	fetched := why != onChange && r.fetchErr == nil
	if r.summary.Compared { // Otherwise the copy of the peer's policies is incomplete.
		err = r.merge(ctx)
	}
	if doubt != 0 && fetched && err == nil && r.storeErr == nil {
		err = r.endDoubt(ctx, doubt)
	}
	r.summary.Problem = cmp.Or(r.fetchErr, err, r.storeErr)
	return result{current: fetched && err == nil, err: cmp.Or(err, r.fetchErr)}
}

// begin reads this site's epoch. It returns the site's doubt, and whether a round is needed.
func (r *round) begin(why trigger) (doubt uint64, needed bool, err error) {
	var state repl.PolicyState
	var level cfs.Level
	err = r.view(func(p *planner) { state, level, needed = p.state, p.local.Level(), r.needed(p, why) })
	r.epoch = state.Epoch
	if err == nil && level < cfs.LevelSharedPolicies {
		err = ErrLevel(r.Site, level)
	}
	return state.Doubt, needed, err
}

// needed reports whether a round may have work.
func (r *round) needed(p *planner, why trigger) bool {
	switch {
	case why == onRequest:
		return true
	case !p.state.Epoch.Shared() && p.state.Doubt == 0: // Separate policies are compared on request.
		return false
	case why == onTimer:
		return true
	}
	return p.state.Changes != r.mine.state.Changes || len(r.waiting) > 0
}

// endDoubt records that this site has merged all of the peer's policies since a doubt began.
func (r *round) endDoubt(ctx context.Context, doubt uint64) error {
	return r.update(ctx, 0, nil, doubt)
}

// ErrLevel returns the error for a site that cannot compare or share policies.
func ErrLevel(site string, level cfs.Level) error {
	return cfs.Errorf("", cfs.Unsupported, `comparing or sharing policies needs feature level %d, but %s is at level %d: upgrade every server there, `+
		`then run "cfs admin upgrade finish"`, cfs.LevelSharedPolicies, site, level)
}

// merges reports whether the sites share policies, and peer is from the present epoch.
func (r *round) merges() bool { return r.epoch.Shared() && r.epoch == r.tableEpoch }

// fetch brings the copy of the peer's policies up to date.
func (r *round) fetch(ctx context.Context) error {
	for {
		b, err := r.Fetch(ctx, repl.Encode(&Request{r.Pairing, r.epoch, r.theirs}))
		if err != nil {
			return err
		}
		p, err := decodePage(b)
		if err == nil && p.now.Epoch > r.epoch {
			if err = r.SetEpoch(p.now.Epoch); err == nil {
				r.epoch = p.now.Epoch
			}
		}
		if err != nil {
			return err
		}
		if r.take(p); p.last() {
			return nil
		}
	}
}

// take adds a page to the copy.
func (r *round) take(p *page) {
	if r.theirs = p.next; p.restart {
		r.listing = &peerTable{}
	}
	table := cmp.Or(r.listing, &r.peer)
	for _, x := range p.policies {
		switch {
		case r.IDs == nil || x.ID == cfs.DefaultOwner:
		case x.Kind == cfs.OwnerUser:
			x.ID = r.IDs.UID(x.ID)
		case x.Kind == cfs.OwnerGroup:
			x.ID = r.IDs.GID(x.ID)
		}
		table.put(entry{x, p.now})
		r.dirty.add(x.PolicyKey)
		r.summary.Changes++
	}
	if r.listing != nil && p.last() {
		r.peer.replace(r.listing)
		r.listing, r.mine, r.tableEpoch, r.summary.Compared = nil, cursor{}, p.now.Epoch, true
	}
}

// followOwn marks the keys that have changed at this site. A change of a volume concerns its owners
// and its grants too.
func (r *round) followOwn() error {
	for last := false; !last; {
		err := r.view(func(p *planner) {
			next := readPage(p.policies, r.mine)
			if r.mine, last = next.next, next.last(); next.restart {
				r.dirty.add(r.peer.keysIn(0)...)
				maps.Copy(r.dirty, r.differing)
			}
			for i := range next.policies {
				r.dirty.add(next.policies[i].PolicyKey)
				r.summary.Changes++
			}
		})
		if err != nil {
			return err
		}
	}
	maps.Copy(r.dirty, r.waiting)
	return r.view(func(p *planner) {
		for _, k := range r.dirty.sorted() {
			if k.IsVolume() {
				r.dirty.add(slices.Concat(p.policies.KeysIn(k.Dir), r.peer.keysIn(k.Dir))...)
				for name := range p.policies.GrantsOf(k.Dir) {
					r.dirty.add(repl.PolicyKey{Grant: name})
				}
			}
		}
	})
}

// merge handles the dirty keys. It fails only if a grant may still allow too much.
func (r *round) merge(ctx context.Context) error {
	err := r.followOwn()
	keys := r.dirty.sorted()
	for attempt := 1; err == nil && r.merges(); attempt++ {
		if err = r.store(ctx, keys); !errors.Is(err, cfs.Conflict) || attempt == maxAttempts {
			break
		}
		err = nil
	}
	if err != nil {
		return err
	}
	if clear(r.dirty); !r.merges() {
		clear(r.waiting)
	}
	return r.view(func(p *planner) {
		for _, k := range keys {
			r.differing.set(k, p.differs(k))
		}
		r.summary.Waiting, r.summary.Differing, r.summary.Differences = len(r.waiting) > 0, len(r.differing), nil
		for _, k := range r.differing.sorted()[:min(len(r.differing), maxDifferences)] {
			r.summary.Differences = append(r.summary.Differences, p.describe(k, r.Site, r.Peer))
		}
	})
}

// store plans and commits the changes of keys, which are in order.
func (r *round) store(ctx context.Context, keys []repl.PolicyKey) error {
	var grants, quotas []change
	var stale bool
	err := r.view(func(p *planner) {
		if stale = p.state.Epoch != r.epoch; stale {
			return
		}
		for _, k := range keys {
			var c change
			if k.Dir == 0 {
				c = p.grant(k)
			} else {
				c = p.quota(k)
			}
			switch r.waiting.set(k, c.waits); {
			case c.was.Same(&c.now) && c.next == nil:
				continue
			case k.Dir == 0:
				grants = append(grants, c)
			default:
				quotas = append(quotas, c)
			}
			if c.conflict {
				r.Log.Warn("the sites have changed a policy concurrently; the narrower value wins", "policy", p.describe(k, r.Site, r.Peer))
			}
		}
	})
	if err == nil && stale {
		err = cfs.Errorf("", cfs.Unavailable, "the sites have just switched their policies")
	}
	for i := 0; err == nil && i < len(grants); i++ {
		err = r.storeGrant(ctx, &grants[i])
	}
	if err == nil {
		r.storeQuotas(ctx, quotas)
	}
	return err
}

// storeQuotas leaves the changes that fail to the next round.
func (r *round) storeQuotas(ctx context.Context, changes []change) {
	var err error
	for n := 0; len(changes) > 0; changes = changes[n:] {
		dir := changes[0].now.Dir
		for n = 1; n < min(len(changes), repl.MaxPolicyBatch) && changes[n].now.Dir == dir; {
			n++
		}
		if err == nil || errors.Is(err, cfs.Conflict) {
			err = r.update(ctx, dir, changes[:n], 0)
		}
		for i := 0; err != nil && i < n; i++ {
			r.waiting.add(changes[i].now.PolicyKey)
			r.storeErr = err
		}
	}
}

func (r *round) storeGrant(ctx context.Context, c *change) error {
	if c.drop {
		if err := r.FollowGrant(ctx, c.stored, nil); err != nil {
			return err
		}
		c.stored = nil
	}
	if c.next != nil {
		switch err := r.FollowGrant(ctx, c.stored, c.next); {
		case c.stored == nil && errors.Is(err, cfs.Exists):
			return cfs.E("", cfs.Conflict, err)
		case c.stored == nil && err != nil: // A grant that does not exist allows nothing.
			r.storeErr = cfs.Errorf("", cfs.KindOf(err), "cannot create grant %q: %w", c.now.Grant, err)
			return nil
		case err != nil:
			return err
		}
	}
	was := c.now
	if was.Version, was.Since = c.was.Version, c.was.Since; was.Same(&c.now) {
		return nil
	}
	return r.update(ctx, 0, []change{{was: was, now: c.now}}, 0)
}

func (r *round) update(ctx context.Context, dir cfs.Ino, changes []change, doubt uint64) error {
	u := &repl.PolicyUpdate{Pairing: r.Pairing, Epoch: r.epoch, Doubt: doubt}
	for i := range changes {
		u.Was, u.Now = append(u.Was, changes[i].was), append(u.Now, changes[i].now)
	}
	switch kind, err := r.State.Propose(ctx, cfs.Op{Kind: cfs.OpMergePolicy, Ino: dir, Value: repl.Encode(u)}); {
	case err != nil || kind == cfs.KindOK:
		return err
	case kind == cfs.NoLease:
		return cfs.Errorf("", cfs.Unavailable, "the pairing has changed")
	default:
		return cfs.E("store a merged policy", kind, nil)
	}
}
