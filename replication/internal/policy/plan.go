package policy

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// planner decides what becomes of this site's policies. It reads one state, and changes nothing.
type planner struct {
	local    fsm.Replica
	policies *fsm.Policies
	state    repl.PolicyState
	peer     *peerTable
}

func newPlanner(local fsm.Replica, peer *peerTable) *planner {
	ps := local.Policies()
	return &planner{local, ps, ps.State(), peer}
}

// change is the plan for one key.
type change struct {
	was, now repl.Policy
	conflict bool // the sites had different values, and neither was later

	// The rest is for a grant. The stored one is removed if drop is set, and then next is stored
	// unless it is nil.
	stored, next *cfs.Grant
	drop         bool
	// waits is set if more follows when the stream or the conversion of a volume has advanced.
	waits bool
}

// differs reports whether the sites have different values for a key. A volume that one of them
// lacks is a matter for the stream.
func (p *planner) differs(k repl.PolicyKey) bool {
	mine, theirs := p.policies.Get(k), p.peer.get(k)
	return (k.Dir == 0 || !mine.Removed && !theirs.Removed) && !mine.SameValue(&theirs.Policy)
}

func (p *planner) quota(k repl.PolicyKey) change {
	was, e := p.policies.Get(k), p.peer.get(k)
	if was.Removed || e.Removed {
		return change{was: was, now: was}
	}
	volume := repl.PolicyKey{Dir: k.Dir}
	since := repl.Join(p.policies.Get(volume).Since, p.peer.get(volume).Since)
	mine, theirs := voided(was, since), voided(e.Policy, since)
	if repl.Join(mine.Version, theirs.Version) == (repl.Vector{}) {
		mine.Inherits = mine.Inherits || theirs.Inherits
		theirs.Inherits = mine.Inherits
	}
	switch order(&mine, &theirs, p.state.Doubt != 0, e.read.Doubt != 0) {
	case mineWins:
		return change{was: was, now: mine}
	case theirsWins:
		return change{was: was, now: theirs}
	}
	return change{was: was, now: lowerQuota(&mine, &theirs, p.policies.Default(k)), conflict: !mine.SameValue(&theirs)}
}

// arrived reports whether this site has applied all that the peer had committed in a state.
func (p *planner) arrived(read repl.PolicyState) bool {
	in := p.local.Inbox()
	return in.Stream == read.Stream && in.Sync == nil && in.Position >= read.Position && len(p.local.SetAside(0, 1)) == 0
}

// grant plans a grant. It loses access at once, but gains access only when the stream has reached
// the state in which the peer's value was read. grantInputs must cover everything that it reads.
func (p *planner) grant(k repl.PolicyKey) change {
	mine, theirs := p.policies.Get(k), p.peer.get(k)
	// A change at an older peer, which knows no unprivileged grants, must not widen this one.
	if !theirs.hasPrivileges && !theirs.Removed {
		theirs.Unprivileged = mine.Unprivileged
	}
	c := change{was: mine, stored: p.policies.Grant(k.Grant)}
	if m := p.mergeGrant(&mine, &theirs); m.needsStream() && !p.arrived(theirs.read) {
		c.now, c.waits = m.interim, true
		c.now.Version = mine.Version // The peer's version is not merged yet.
	} else {
		c.now, c.conflict = m.final, m.conflict
	}
	// A removal cuts off the clients here too, even if the name is in use again.
	c.drop = c.stored != nil && (c.now.Removed || c.now.Since != mine.Since)
	if !c.now.Removed {
		p.bind(&c)
	}
	return c
}

// mergedGrant is the result of merging the two sites' values of a grant.
type mergedGrant struct {
	// interim applies until the stream has arrived. It allows nothing that this site does not allow
	// already.
	interim  repl.Policy
	final    repl.Policy
	conflict bool // see change
}

// needsStream reports whether the final value must wait for the stream. A conflict must, because
// which of two directories has a path is known only when both have arrived.
func (m *mergedGrant) needsStream() bool {
	return !m.interim.SameValue(&m.final) || m.conflict && !m.final.Removed
}

// mergeGrant decides between this site's value of a grant and the peer's.
func (p *planner) mergeGrant(mine *repl.Policy, theirs *entry) mergedGrant {
	// A grant that only an outdated site has was discarded or removed; see repl.PolicyState.
	if p.state.Outdated && theirs.Unset() && !mine.Removed {
		removed := repl.Policy{PolicyKey: mine.PolicyKey, Version: mine.Version, Since: mine.Version, Removed: true}
		return mergedGrant{interim: removed, final: removed, conflict: true}
	}
	m := mergedGrant{interim: *mine, final: *mine}
	if theirs.read.Outdated && mine.Unset() && !theirs.Removed {
		return m
	}
	x := intersection{roots: p.policies.Roots, prefer: listedIn(mine)}
	myPart, theirPart := newRecord(p.policies, *mine).uninterrupted(theirs.Version), theirs.uninterrupted(mine.Version)
	switch winner := order(mine, &theirs.Policy, p.state.Doubt != 0, theirs.read.Doubt != 0); {
	case winner == mineWins:
	case winner == theirsWins:
		m.interim, m.final = x.of(mine, theirPart), theirs.Policy
		m.final.Since = m.interim.Since
	case mine.SameValue(myPart) && mine.SameValue(theirPart) && mine.SameValue(&theirs.Policy):
		both := joined(mine, &theirs.Policy)
		m.final.Version, m.final.Since = both.Version, both.Since
	default:
		m.conflict, x.twins = true, true
		m.interim = x.of(myPart, theirPart)
		x.prefer = p.isAtPath
		m.final = x.of(myPart, theirPart)
	}
	return m
}

// listedIn returns a predicate that reports whether a grant has an entry, in any mode.
func listedIn(grant *repl.Policy) func(repl.GrantPath) bool {
	return func(g repl.GrantPath) bool {
		return slices.ContainsFunc(grant.Paths, func(own repl.GrantPath) bool { return own.Root == g.Root && own.Path == g.Path })
	}
}

// isAtPath reports whether an entry's directory has the entry's path at this site.
func (p *planner) isAtPath(g repl.GrantPath) bool { return p.local.Path(g.Root) == g.Path }

// bind sets change.next, unless the stored grant has the new value and the right volumes.
func (p *planner) bind(c *change) {
	next := &cfs.Grant{Name: c.now.Grant, Limit: c.now.Limit, Ancestors: c.now.Ancestors, Unprivileged: c.now.Unprivileged}
	stale := c.stored == nil || c.drop || !c.was.SameValue(&c.now)
	if !stale && (c.waits || !c.was.Same(&c.now)) { // An earlier attempt may have ended halfway.
		stale = slices.ContainsFunc(c.stored.Volumes, func(v cfs.GrantVolume) bool { return v.Mode == cfs.GrantClosing })
	}
	for _, g := range c.now.Paths {
		v := cfs.GrantVolume{Volume: cfs.NoVolume, Root: g.Root, Path: g.Path, Mode: g.Mode}
		if c.stored != nil {
			if at := slices.IndexFunc(c.stored.Volumes, func(o cfs.GrantVolume) bool { return o.Root == g.Root && o.Mode != cfs.GrantNone }); at >= 0 {
				v.Volume = c.stored.Volumes[at].Volume
			}
		}
		switch id, state := p.policies.Volume(g.Root); {
		case state == 0 || id == v.Volume:
		case state == cfs.VolumeReady:
			v.Volume, stale = id, true
		default:
			c.waits = true
		}
		next.Volumes = append(next.Volumes, v)
	}
	if stale {
		c.next = next
	}
}
