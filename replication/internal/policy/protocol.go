package policy

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// pageSize bounds the policies of one response. The largest grants then take 40 MB.
const pageSize = 256

// cursor is how far a reader has got in a site's policies. The zero cursor is at the start.
type cursor struct {
	// state is that of the changes that have been read. During a listing, it is the one at its start.
	state repl.PolicyState
	// from is where the listing continues, or empty after it.
	from []byte
}

func (x *cursor) code(c *repl.Codec) {
	x.state.Code(c)
	c.Bytes(&x.from)
}

// Request asks for the next page of a site's policies.
type Request struct {
	Pairing uint64
	Epoch   repl.PolicyEpoch // of the caller
	after   cursor
	// Privileges asks for repl.Policy.Unprivileged. Both sites need cfs.LevelDurability for that.
	Privileges bool
}

// Code implements repl.Message.
func (x *Request) Code(c *repl.Codec) {
	repl.Uint(c, &x.Pairing)
	repl.Uint(c, &x.Epoch)
	x.after.code(c)
	c.Extension(func() bool { return x.Privileges }, func() { c.Flags(&x.Privileges) })
}

// record is a policy and its history at one site.
type record struct {
	repl.Policy
	regained []repl.Regain
}

func newRecord(ps *fsm.Policies, p repl.Policy) record { return record{p, ps.Regained(p.PolicyKey)} }

func (x *record) code(c *repl.Codec) {
	x.Policy.Code(c)
	repl.List(c, &x.regained, (*repl.Regain).Code)
}

func (x *record) valid() bool { return x.Valid() && len(x.regained) <= repl.MaxGrantPaths }

// page is the response to a Request.
type page struct {
	now  repl.PolicyState // when the page was read
	next cursor
	// restart is set on the first page of a listing, which replaces all earlier pages.
	restart  bool
	policies []record
}

// Code implements repl.Message.
func (x *page) Code(c *repl.Codec) {
	x.now.Code(c)
	x.next.code(c)
	c.Flags(&x.restart)
	repl.List(c, &x.policies, (*record).code)
}

func (x *page) last() bool { return len(x.next.from) == 0 && x.next.state.Changes >= x.now.Changes }

func readPage(ps *fsm.Policies, after cursor) *page {
	p := &page{now: ps.State(), next: after}
	ok := p.now.Continues(after.state)
	if ok && len(after.from) == 0 {
		var changed []repl.Policy
		if changed, ok = ps.Changed(after.state.Changes, pageSize); ok {
			for _, x := range changed {
				p.policies = append(p.policies, newRecord(ps, x))
			}
			p.next.state.Changes += uint64(len(p.policies))
			return p
		}
	}
	if p.restart = !ok; p.restart {
		p.next = cursor{state: p.now}
	}
	var keys []repl.PolicyKey
	keys, p.next.from = ps.Keys(p.next.from, pageSize)
	for _, k := range keys {
		p.policies = append(p.policies, newRecord(ps, ps.Get(k)))
	}
	return p
}

// Serve returns the encoded response to a request.
func Serve(local fsm.Replica, r *Request) []byte {
	p := readPage(local.Policies(), r.after)
	for i := range p.policies {
		p.policies[i].Unprivileged = p.policies[i].Unprivileged && r.Privileges
	}
	return repl.Encode(p)
}

func decodePage(b []byte) (*page, error) {
	const op = "read the other site's policies"
	p := &page{}
	if err := repl.Decode(b, p); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	if len(p.policies) > pageSize || slices.ContainsFunc(p.policies, func(x record) bool { return !x.valid() }) {
		return nil, cfs.Errorf(op, cfs.BadRequest, "a field is out of range")
	}
	for i := range p.policies {
		p.policies[i].Normalize()
	}
	return p, nil
}
