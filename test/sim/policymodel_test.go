package sim

import (
	"math"
	"slices"
	"sync"
	"testing"
)

// A moment orders the events of a run. Simulated time cannot, because many events share an instant.
type moment uint64

const unended moment = math.MaxUint64

// span is the period in which a call can have taken effect.
type span struct{ start, end moment }

func (s span) within(outer span) bool { return outer.start < s.start && s.end < outer.end }

// siteSpan is a call at a site.
type siteSpan struct {
	site *site
	span
}

// A width measures a policy: a grant's mode for a directory, or a limit. A higher one allows more.
type width uint64

// policyChange is a command of an administrator.
type policyChange struct {
	siteSpan
	widths map[string]width // of the policies that it sets
	// confirmed is set if the change is known to have taken effect at its site. Any other change
	// may have, too.
	confirmed bool
}

// observation is a use of a policy, or a look at it.
type observation struct {
	siteSpan
	written siteSpan // of a file that the site had at the start, or zero
	removed siteSpan // of a file that the site had at some moment of the span, or zero
}

// policyModel records changes of policies at two sites, and computes the most that a site may
// allow. It gives only an upper bound, because it does not know when a change arrives. The zero
// value is an empty history.
type policyModel struct {
	mu        sync.Mutex
	clock     moment
	changes   []*policyChange
	drains    []span     // each site has afterwards what the other had before
	splits    []*span    // nothing passes between the sites
	rollbacks []siteSpan // the site forgets changes
}

func (m *policyModel) now() moment {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clock++
	return m.clock
}

// effect is what is known about a command that has returned.
type effect int

const (
	confirmed effect = iota
	// unconfirmed means that it has ended. An attempt whose reply was lost may have succeeded.
	unconfirmed
	// pending means that it may still take effect, until the sites are next drained.
	pending
)

// change records a command while it runs.
func (m *policyModel) change(s *site, widths map[string]width, command func() effect) {
	c := &policyChange{siteSpan: siteSpan{s, span{m.now(), unended}}, widths: widths}
	add(&m.mu, &m.changes, c)
	result, end := command(), m.now()
	m.mu.Lock()
	defer m.mu.Unlock()
	if c.confirmed = result == confirmed; result != pending {
		c.end = end
	}
}

// drained records a wait for both sites that has just succeeded. No command may be running.
func (m *policyModel) drained(start moment) {
	end := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.drains = append(m.drains, span{start, end})
	for _, c := range m.changes {
		c.end = min(c.end, end)
	}
}

// split records that the sites have been cut off from each other. Call ending before they connect.
func (m *policyModel) split() (ending func()) {
	s := &span{m.now(), unended}
	add(&m.mu, &m.splits, s)
	return func() {
		end := m.now()
		m.mu.Lock()
		defer m.mu.Unlock()
		s.end = end
	}
}

// rollingBack records that a site is about to be restored or recovered.
func (m *policyModel) rollingBack(s *site) {
	now := m.now()
	add(&m.mu, &m.rollbacks, siteSpan{s, span{now, now}})
}

// rolledBackSince reports whether a site may have lost what it had at a moment.
func (m *policyModel) rolledBackSince(s *site, since moment) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.kept(siteSpan{s, span{since, unended}})
}

// kept reports whether a site has forgotten nothing during a span.
func (m *policyModel) kept(during siteSpan) bool {
	return !slices.ContainsFunc(m.rollbacks, func(r siteSpan) bool { return r.site == during.site && r.within(during.span) })
}

// has reports whether a site has surely applied a change throughout a span.
func (m *policyModel) has(at siteSpan, c *policyChange) bool {
	keptSince := func(since moment) bool { return m.kept(siteSpan{at.site, span{since, at.end}}) }
	return c.site == at.site && c.end < at.start && keptSince(c.start) ||
		slices.ContainsFunc(m.drains, func(d span) bool { return d.within(span{c.end, at.start}) && keptSince(d.start) })
}

// binds reports whether a change must be in effect, or replaced, during an observation.
func (m *policyModel) binds(c *policyChange, o observation) bool {
	return c.confirmed && (m.has(o.siteSpan, c) || precedes(c, o.written))
}

func precedes(c *policyChange, call siteSpan) bool { return c.site == call.site && c.end < call.start }

// mayReplace reports whether a change can have been made with knowledge of another one. Otherwise
// it is earlier or concurrent, and cannot widen what the other allows.
func (m *policyModel) mayReplace(later, c *policyChange) bool {
	if later.end < c.start {
		return false
	}
	return later.site == c.site || !slices.ContainsFunc(m.splits, func(s *span) bool { return s.start < c.start && later.end < s.end })
}

// bound returns the greatest width that a policy may have during an observation.
func (m *policyModel) bound(policy string, o observation) width {
	m.mu.Lock()
	defer m.mu.Unlock()
	var possible []*policyChange
	var limit width
	// A widening must wait for the removals that came before it.
	followsRemoval := func(c *policyChange) bool { return c.site == o.removed.site && o.removed.end < c.start }
	for _, c := range m.changes {
		if w, ok := c.widths[policy]; ok && c.start < o.end {
			if possible = append(possible, c); !followsRemoval(c) {
				limit = max(limit, w)
			}
		}
	}
	for _, c := range possible {
		if !m.binds(c, o) {
			continue
		}
		// If c was set aside with the removal, only the last change of its site meets the other's.
		sent := c.site != o.removed.site || precedes(c, o.written) || m.has(siteSpan{span: o.removed.span}, c)
		allowed := c.widths[policy]
		for _, later := range possible {
			if m.mayReplace(later, c) && !(sent && followsRemoval(later)) {
				allowed = max(allowed, later.widths[policy])
			}
		}
		limit = min(limit, allowed)
	}
	return limit
}

// cutOff reports whether a grant that existed during the span of an enrolment must be gone during
// an observation. The policy has a width of 1 in each creation of the grant, and 0 in each removal.
func (m *policyModel) cutOff(policy string, enrolment siteSpan, o observation) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.ContainsFunc(m.changes, func(removal *policyChange) bool {
		if w, ok := removal.widths[policy]; !ok || w > 0 || removal.start < enrolment.end || !m.binds(removal, o) {
			return false
		}
		// The other site may have removed an earlier grant of that name.
		return removal.site == enrolment.site || !slices.ContainsFunc(m.changes, func(c *policyChange) bool {
			return c.widths[policy] > 0 && c.start < enrolment.end && !m.has(removal.siteSpan, c)
		})
	})
}

func TestPolicyModel(t *testing.T) {
	var m policyModel
	a, b := &site{}, &site{}
	set := func(s *site, w width, result effect) {
		m.change(s, map[string]width{"p": w}, func() effect { return result })
	}
	call := func(s *site) siteSpan { return siteSpan{s, span{m.now(), m.now()}} }
	want := func(why string, s *site, o observation, w width) {
		t.Helper()
		if o.siteSpan = call(s); m.bound("p", o) != w {
			t.Errorf("%s: the bound is %d, want %d", why, m.bound("p", o), w)
		}
	}
	set(a, 9, confirmed)
	m.drained(m.now())
	set(a, 5, confirmed)
	want("at the site of a change", a, observation{}, 5)
	want("before it has arrived", b, observation{}, 9)
	want("with later data", b, observation{written: call(a)}, 5)
	m.drained(m.now())
	want("after a wait", b, observation{}, 5)

	removal := call(a)
	set(a, 7, confirmed)
	want("after a widening", b, observation{}, 7)
	want("with a file that was removed before it", b, observation{removed: removal}, 5)

	ending := m.split()
	set(a, 3, confirmed)
	set(b, 8, confirmed)
	want("during a conflict", b, observation{}, 8)
	ending()
	m.drained(m.now())
	want("after a conflict", b, observation{}, 3)

	set(a, 1, unconfirmed)
	want("after a failed narrowing", a, observation{}, 3)
	set(a, 6, pending)
	set(a, 2, confirmed)
	want("while an earlier command may take effect", a, observation{}, 6)
	m.drained(m.now())
	set(a, 2, confirmed)
	want("once it cannot", a, observation{}, 2)

	m.rollingBack(a)
	want("after a restore", a, observation{}, 9)
	m.drained(m.now())
	want("after its sync", a, observation{}, 2)
}
