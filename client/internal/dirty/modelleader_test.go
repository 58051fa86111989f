package dirty

import (
	"bytes"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
)

// modelLeader is the committed state of the model's file.
type modelLeader struct {
	content []byte
	removed []byte // by truncations
	uid     uint32
	lease   cfs.SessionID
	// newestAt has the newest change that has been committed at each offset, also if it was truncated.
	newestAt   map[uint64]byte
	emptiedBy  byte              // the change of the last truncation
	stripes    map[uint64][]byte // those that may still be committed
	lastStripe uint64
}

func writeAt(content []byte, off uint64, p []byte) []byte {
	content = append(content, make([]byte, max(0, int(off)+len(p)-len(content)))...)
	copy(content[off:], p)
	return content
}

// count returns how many bytes of an append have been committed.
func (l *modelLeader) count(number byte) int {
	return bytes.Count(l.content, []byte{number}) + bytes.Count(l.removed, []byte{number})
}

// store puts a chunk. An inline extent refers to the chunk's buffer, as in the client.
func (l *modelLeader) store(k *Chunk, inline bool) cfs.Extent {
	x := cfs.Extent{Off: k.Off(), Len: uint64(k.Len()), Kind: cfs.ExtentInline, Inline: k.Data()}
	if !inline {
		l.lastStripe++
		l.stripes[l.lastStripe] = slices.Clone(k.Data())
		x.Kind, x.Inline, x.Stripe.Counter = cfs.ExtentStripe, nil, l.lastStripe
	}
	return x
}

// reply executes the model's commit, or refuses it.
func (m *model) reply(mayFail bool) error {
	c, l := m.commit, &m.leader
	isAbandoned := func(k *Chunk) bool { return m.abandoned[k.Request()] }
	switch {
	case m.fenced:
		return cfs.IO
	case c.session != m.session:
		return cfs.NoSession
	case c.leased && l.lease != c.session.ID:
		return cfs.NoLease
	case c.MayExpire() && slices.ContainsFunc(c.chunks, isAbandoned):
		return cfs.Expired
	}
	if mayFail && m.appends && c.mode.floats() && l.lease == 0 && m.oneIn(3) {
		l.content = append(l.content, foreignByte)
	}
	if mayFail && m.oneIn(4) {
		refusals := []cfs.Kind{cfs.StaleEpoch, cfs.InlineFull, cfs.StaleEpoch, cfs.InlineFull, cfs.TooBig, cfs.NoSpace}
		// Commits that truncate are rare, so more of them are superseded.
		odds := 4
		if c.empties {
			odds = 2
		}
		if c.HasChanges() && m.oneIn(odds) {
			return cfs.Superseded
		}
		return refusals[m.rng.IntN(len(refusals))]
	}
	return m.apply(m.command)
}

// sendInParts commits the first extent of a write, and then perhaps the rest.
func (m *model) sendInParts() error {
	first, rest := m.command[0], slices.Clone(m.command)
	if len(first.Extents) == 1 {
		return m.apply(rest)
	}
	first.Extents, rest[0].Extents = first.Extents[:1], first.Extents[1:]
	if err := m.apply([]cfs.Op{first}); err != nil {
		return err
	}
	hasRequest := slices.ContainsFunc(m.commit.chunks, func(k *Chunk) bool { return k.Request() != nil })
	if hasRequest && m.commit.MayExpire() {
		return cfs.Expired // The deadline belongs to another term, so no request is abandoned.
	}
	return m.apply(rest)
}

func (m *model) apply(command []cfs.Op) error {
	l := &m.leader
	// A command is atomic, so a refused append also undoes the truncation before it.
	size := uint64(len(l.content))
	for i := range command {
		switch op := &command[i]; {
		case op.Mask == cfs.SetSize:
			size = 0
		case op.Kind == cfs.OpWrite && ops.IsAppend(op) && op.Extents[0].Off != size:
			return cfs.Conflict
		}
	}
	for i := range command {
		switch op := &command[i]; {
		case op.Kind == cfs.OpWrite:
			for _, x := range op.Extents {
				m.applyExtent(op, x)
			}
		case op.Kind == cfs.OpSurrender:
			l.lease = 0
		case !op.Lease && !m.leaseTakenAway:
			m.fatalf("an attribute change has outlived its lease")
		case op.Mask == cfs.SetSize:
			l.content, l.removed = nil, append(l.removed, l.content...)
			l.emptiedBy = byte(op.AtNS)
		case op.Attr.UID < l.uid:
			m.fatalf("attribute change %d is committed after %d", op.Attr.UID, l.uid)
		default:
			l.uid = op.Attr.UID
		}
	}
	return nil
}

func (m *model) applyExtent(op *cfs.Op, x cfs.Extent) {
	l, data := &m.leader, x.Inline
	if x.Kind == cfs.ExtentStripe {
		// Another client may overwrite a committed stripe at any time, which frees it.
		data = l.stripes[x.Stripe.Counter]
		delete(l.stripes, x.Stripe.Counter)
	}
	if len(data) == 0 || bytes.IndexByte(data, freedByte) >= 0 {
		m.fatalf("the extent at %d refers to a freed stripe or buffer", x.Off)
	}
	for i, number := range data {
		c, at := m.changes[number-1], x.Off+uint64(i)
		m.checkCommitted(c, op)
		if m.appends {
			at = 0 // Appends are in one order, wherever they end up.
		}
		// The first part of a withdrawn commit is committed again, with whatever overlaps it.
		repeated := m.outcomes[Split] > 0 && l.newestAt[at] > number && !m.f.IsDone(m.changes[l.newestAt[at]-1].mark)
		if l.newestAt[at] > number && !repeated {
			m.fatalf("write %d is committed after %d", number, l.newestAt[at])
		}
		l.newestAt[at] = max(l.newestAt[at], number)
	}
	l.content = writeAt(l.content, x.Off, data)
}

// checkCommitted checks that a write may take effect through an operation.
func (m *model) checkCommitted(c *change, op *cfs.Op) {
	if c.session != m.commit.session || c.request != nil && c.request.Dropped() {
		m.fatalf("write %d has outlived its session or its request", c.number)
	}
	if op.Flags&cfs.WriteAwaited != 0 && !c.mode.awaited() {
		m.fatalf("write %d has returned, but escapes the check for conflicts", c.number)
	}
	if (op.Flags&cfs.WriteRanged != 0) != c.mode.ranged() {
		m.fatalf("write %d of mode %d has the flags %d", c.number, c.mode, op.Flags)
	}
	for _, earlier := range m.changes[:c.number] {
		// The write was meant for an empty file, unless it came after a loss.
		noLossBetween := earlier.losses == c.losses && earlier.session == c.session
		if earlier.empties && noLossBetween && m.leader.emptiedBy < earlier.number {
			m.fatalf("write %d mixes with the content that change %d has removed", c.number, earlier.number)
		}
	}
}
