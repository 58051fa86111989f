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

// round is the state that one round leaves to the next. Apart from peer, one goroutine uses it.
type round struct {
	Config
	peer         peerTable
	listing      *peerTable // replaces peer when it is complete, or nil
	mine, theirs cursor
	epoch        repl.PolicyEpoch // of this site
	tableEpoch   repl.PolicyEpoch // of peer
	level        cfs.Level        // of this site
	privileges   bool             // the Request.Privileges since the last listing began

	dirty     keySet // have changed at either site
	waiting   keySet // for another attempt; see change.waits
	differing keySet
	shown     []repl.PolicyKey // the first maxDifferences of differing
	// inputs are those of the waiting grants. It is nil if the last merge has left other work.
	inputs *grantInputs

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
		if r.merges() {
			maps.Copy(r.dirty, r.differing) // Those that could not be stored get another attempt.
		}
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
	err = r.view(func(p *planner) { state, r.level, needed = p.state, p.local.Level(), r.needed(p, why) })
	r.epoch = state.Epoch
	if err == nil && r.level < cfs.LevelSharedPolicies {
		err = ErrLevel(r.Site, r.level)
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
	case why == onTimer, p.state.Changes != r.mine.state.Changes:
		return true
	}
	return len(r.waiting) > 0 && (r.inputs == nil || r.inputs.changed(p))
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
	// A peer of unknown level is asked too. If it is older it refuses, and the next round knows.
	privileges := min(r.level, cmp.Or(r.PeerLevel(), r.level)) >= cfs.LevelDurability
	if privileges != r.privileges {
		r.privileges, r.theirs = privileges, cursor{}
	}
	for {
		b, err := r.Fetch(ctx, repl.Encode(&Request{r.Pairing, r.epoch, r.theirs, r.privileges}))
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
		table.put(entry{x, p.now, r.privileges})
		r.dirty.add(x.PolicyKey)
		r.summary.Changes++
	}
	if r.listing != nil && p.last() {
		r.peer.replace(r.listing)
		r.listing, r.mine, r.tableEpoch, r.summary.Compared = nil, cursor{}, p.now.Epoch, true
	}
}

// followOwn marks the keys that have changed at this site.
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
	return nil
}

// expandVolumes marks the owners and the grants of each volume that is marked.
func (r *round) expandVolumes(p *planner) {
	volumes := map[cfs.Ino]bool{}
	for k := range r.dirty {
		if k.IsVolume() {
			volumes[k.Dir] = true
		}
	}
	if len(volumes) == 0 {
		return
	}
	for dir := range volumes {
		r.dirty.add(slices.Concat(p.policies.KeysIn(dir), r.peer.keysIn(dir))...)
		for name := range p.policies.GrantsOf(dir) {
			r.dirty.add(repl.PolicyKey{Grant: name})
		}
	}
	for k := range r.differing { // A removed volume no longer lists its owners.
		if volumes[k.Dir] {
			r.dirty.add(k)
		}
	}
}

// merge handles the keys that have changed or wait. It fails only if a grant may still allow too
// much.
func (r *round) merge(ctx context.Context) error {
	r.inputs = nil
	if err := r.followOwn(); err != nil {
		return err
	}
	maps.Copy(r.dirty, r.waiting)
	if err := r.view(r.expandVolumes); err != nil {
		return err
	}
	keys := r.dirty.sorted()
	if !r.merges() {
		clear(r.waiting)
	} else if err := r.storeWithRetries(ctx, keys); err != nil {
		return err
	}
	if err := r.view(func(p *planner) { r.compare(p, keys) }); err != nil {
		return err
	}
	clear(r.dirty)
	return nil
}

// compare records which of the keys differ between the sites, and updates the summary.
func (r *round) compare(p *planner, keys []repl.PolicyKey) {
	for _, k := range keys {
		r.differing.set(k, p.differs(k))
	}
	if len(keys) > 0 {
		r.shown = r.differing.first(maxDifferences)
	}
	r.summary.Waiting, r.summary.Differing, r.summary.Differences = len(r.waiting) > 0, len(r.differing), nil
	for _, k := range r.shown {
		r.summary.Differences = append(r.summary.Differences, p.describe(k, r.Site, r.Peer))
	}
}

// storeWithRetries repeats store if an administrator has changed one of the keys meanwhile.
func (r *round) storeWithRetries(ctx context.Context, keys []repl.PolicyKey) error {
	for attempt := 1; ; attempt++ {
		if err := r.store(ctx, keys); !errors.Is(err, cfs.Conflict) || attempt == maxAttempts {
			return err
		}
	}
}

// store plans and commits the changes of keys, which are in order.
func (r *round) store(ctx context.Context, keys []repl.PolicyKey) error {
	var b *batch
	err := r.view(func(p *planner) {
		if p.state.Epoch == r.epoch {
			b = r.plan(p, keys)
		}
	})
	if err != nil {
		return err
	}
	if b == nil {
		return cfs.Errorf("", cfs.Unavailable, "the sites have just switched their policies")
	}
	for i := range b.grants {
		if err := r.storeGrant(ctx, &b.grants[i]); err != nil {
			return err
		}
	}
	if r.storeQuotas(ctx, b.quotas) {
		r.inputs = b.inputs
	}
	return nil
}

// batch holds the changes that were planned in one view.
type batch struct {
	grants, quotas []change
	inputs         *grantInputs // of the grants that wait
}

// plan returns the changes that keys need, and records which keys wait.
func (r *round) plan(p *planner, keys []repl.PolicyKey) *batch {
	b := &batch{inputs: newGrantInputs(p)}
	for _, k := range keys {
		plan, changes := p.quota, &b.quotas
		if k.Dir == 0 {
			plan, changes = p.grant, &b.grants
		}
		c := plan(k)
		if r.waiting.set(k, c.waits); c.waits {
			b.inputs.add(p, k)
		}
		if c.was.Same(&c.now) && c.next == nil {
			continue
		}
		*changes = append(*changes, c)
		if c.conflict {
			r.Log.Warn("the sites have changed a policy concurrently; the narrower value wins", "policy", p.describe(k, r.Site, r.Peer))
		}
	}
	return b
}

// storeQuotas reports whether it has stored all changes. It leaves the others to the next round.
func (r *round) storeQuotas(ctx context.Context, changes []change) (stored bool) {
	stored = true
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
			r.storeErr, stored = err, false
		}
	}
	return stored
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
