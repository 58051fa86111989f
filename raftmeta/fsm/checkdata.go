package fsm

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// stripeCount is a stripe's row, less the references that were found.
type stripeCount struct {
	ref   cfs.StripeRef
	live  uint64
	refs  uint32
	len   uint32
	saved uint32
}

func compareStripes(a, b cfs.StripeRef) int {
	return cmp.Or(cmp.Compare(a.PG, b.PG), cmp.Compare(a.Stripe.Session, b.Stripe.Session), cmp.Compare(a.Stripe.Counter, b.Stripe.Counter))
}

// stripeHash identifies a stripe.
func stripeHash(r cfs.StripeRef) uint64 {
	return hashOf(uint64(r.PG), uint64(r.Stripe.Session), r.Stripe.Counter)
}

// addTo adds the counts to a tally, or removes them if sign is -1.
func (s *stripeCount) addTo(t tally, sign int64) {
	key := stripeHash(s.ref)
	t.add(key, hashOf(key, uint64(s.len)), uint64(sign)*uint64(s.refs))
	t.add(key, hashOf(key), uint64(sign)*s.live)
	t.add(key, hashOf(key, 0, 0), uint64(sign)*uint64(s.saved))
}

// reference is an extent that names a stripe.
type reference struct {
	*cfs.Extent
	ino   cfs.Ino // 0 in the outbox
	saved bool    // it is in a snapshot's image
}

// otherReferences calls fn for the references outside the extent rows.
func (c *checker) otherReferences(fn func(reference)) {
	c.savedExtents(func(ino cfs.Ino, x *cfs.Extent) { fn(reference{x, ino, true}) })
	c.outboxExtents(func(x *cfs.Extent) { fn(reference{Extent: x}) })
}

// data checks the extent rows, including those that await deletion, against inodes and stripes.
func (c *checker) data() {
	const usualStripeBytes = 1 << 20
	stripes := newTally(c.marks[markInodes] + c.marks[markRaw]/usualStripeBytes)
	c.each(prefixStripe, func(k, v []byte) {
		if s := c.stripe(k, v); s != nil {
			s.addTo(stripes, 1)
		}
	})
	remove := func(r reference) {
		s := stripeCount{ref: refOf(r.Extent), live: r.Len, refs: 1, len: r.StripeLen, saved: uint32(flagIf(r.saved, 1))}
		s.addTo(stripes, -1)
	}
	c.extents(remove)
	c.otherReferences(remove)
	if !stripes.balanced() {
		c.recountStripes(stripes)
	}
	c.sized(prefixRelocation, 22, func(k, v []byte) {
		if s, ok := look(c, k[1:], decodeStripe); !ok || !s.moved || !decodeMessage(v, &relocationRow{}) {
			c.bad("relocation %x is invalid or has no stripe", k)
		}
	})
	c.sized(prefixZero, 21, func(k, _ []byte) {
		id := cfs.StripeID{Session: cfs.SessionID(u64of(k[1:])), Counter: u64of(k[9:])}
		if s, ok := look(c, stripeKey(cfs.PGID(u32of(k[17:])), id), decodeStripe); !ok || s.refs != 0 {
			c.bad("stripe %v of group %d is listed as unreferenced, but is referenced or missing", id, u32of(k[17:]))
		}
	})
}

// stripe checks a row of the stripe table by itself.
func (c *checker) stripe(k, v []byte) *stripeCount {
	s, ok := decodeStripe(v)
	ref, whole := stripeOfKey(k)
	if !ok || !whole {
		c.bad("invalid stripe record %x", k)
		return nil
	}
	c.report.Stripes++
	if g := c.groups[ref.PG]; g != nil {
		g.stripes++
		g.raw += uint64(g.geometry.ShardSize(s.len)) * uint64(g.geometry.Total())
	} else {
		c.bad("stripe %v is in group %d, which does not exist", ref.Stripe, ref.PG)
	}
	if s.parked {
		if c.parked++; s.refs != 0 {
			c.bad("stripe %v of group %d is parked for a backup, but is referenced", ref.Stripe, ref.PG)
		}
	} else if s.refs == 0 {
		if sess := c.sessions[ref.Stripe.Session]; (sess == nil || ref.Stripe.Counter < sess.floor) && !c.has(endedKey(ref.Stripe.Session)) {
			c.bad("stripe %v of group %d is unreferenced and below its session's stripe floor", ref.Stripe, ref.PG)
		}
		if !c.has(zeroKey(ref.Stripe, ref.PG)) {
			c.bad("stripe %v of group %d is not listed as unreferenced", ref.Stripe, ref.PG)
		}
	}
	return &stripeCount{ref: ref, live: s.live, refs: s.refs, len: s.len, saved: s.saved}
}

// fileCount is the file whose rows are being gone through.
type fileCount struct {
	ino   cfs.Ino
	m     uint32
	node  *inode // nil where the rows await deletion
	end   uint64 // of the last row
	bytes uint64
}

// extents checks the extent rows against each other and their inodes, and calls fn for those that
// name a stripe.
func (c *checker) extents(fn func(reference)) {
	var file *fileCount
	var live uint64
	leave := func() {
		if file != nil && file.node != nil {
			live += file.bytes
			if file.node.stored != file.bytes {
				c.bad("inode %d records %d stored bytes, but its extents cover %d", file.ino, file.node.stored, file.bytes)
			}
		}
	}
	c.each(prefixExtent, func(k, v []byte) {
		ino, m, x, ok := validExtent(k, v)
		if !ok {
			c.bad("invalid extent row %x", k)
			return
		}
		if x.Kind == cfs.ExtentStripe {
			fn(reference{Extent: &x, ino: ino})
		}
		x.Inline = nil
		if file == nil || file.ino != ino || file.m != m {
			next := c.file(ino, m)
			if file != nil && file.ino == ino && file.node != nil && next.node != nil {
				next.bytes = file.bytes // of its two maps
			} else {
				leave()
			}
			file = next
		}
		c.row(file, &x)
	})
	leave()
	if live != c.stored {
		c.bad("inodes record %d stored bytes, but extents cover %d", c.stored, live)
	}
}

// file begins with the rows of a map of an inode.
func (c *checker) file(ino cfs.Ino, m uint32) *fileCount {
	f := &fileCount{ino: ino, m: m}
	if n, ok := look(c, inodeKey(ino), decodeInode); ok && (n.Map == m || n.cut > 0 && n.high == m) {
		f.node = n
		if !n.IsRegular() {
			c.bad("inode %d has extents, but mode %o is not a regular file", ino, n.Mode)
		}
	}
	var staged stage
	if c.anyStaged {
		staged, _ = look(c, stageKey(ino), decodeStage)
	}
	dead := f.node == nil && staged.m != m || f.node != nil && f.node.cut > 0 && m == f.node.Map
	if queued := c.isQueued(ino, m); queued != dead {
		c.bad("inode %d map %d must be either live (%v) or queued for deletion (%v)", ino, m, f.node != nil, queued)
	}
	return f
}

// row checks an extent row against the one before it.
func (c *checker) row(f *fileCount, x *cfs.Extent) {
	c.report.Extents++
	if x.Off < f.end {
		c.bad("inode %d map %d: extent [%d, %d) overlaps the previous one, which ends at %d", f.ino, f.m, x.Off, x.End(), f.end)
	}
	if n := f.node; n != nil && n.cut > 0 && (x.Off < n.cut && x.End() > n.cut || f.m == n.high && x.Off < n.cut) {
		c.bad("inode %d map %d: extent [%d, %d) is inconsistent with the truncation at %d", f.ino, f.m, x.Off, x.End(), n.cut)
	}
	f.end = x.End()
	f.bytes += x.Len
	switch x.Kind {
	case cfs.ExtentInline:
		c.inline += x.Len
	case cfs.ExtentStripe:
		if uint64(x.StripeOff)+x.Len > uint64(x.StripeLen) {
			c.bad("inode %d: extent [%d, %d) exceeds its stripe %v", f.ino, x.Off, x.End(), x.Stripe)
		}
	}
}

// validExtent decodes an extent row.
func validExtent(k, v []byte) (ino cfs.Ino, m uint32, x cfs.Extent, ok bool) {
	if len(k) != extentKeyBytes {
		return 0, 0, x, false
	}
	x, ok = extentRecord(u64of(k[13:]), v)
	return cfs.Ino(u64of(k[1:])), u32of(k[9:]), x, ok
}

// recountStripes counts the references of the stripes about which the tables may disagree, a batch
// of them at a time.
func (c *checker) recountStripes(stripes tally) {
	var lo, hi cfs.StripeRef
	for first, more := true, true; more && c.wantsFaults(first); first, lo = false, hi {
		var batch []stripeCount
		more = false
		c.t.scan(stripeKey(lo.PG, lo.Stripe), []byte{prefixStripe + 1}, func(k, v []byte) bool {
			s, ok := decodeStripe(v)
			ref, whole := stripeOfKey(k)
			switch {
			case !ok || !whole || !stripes.differs(stripeHash(ref)):
			case len(batch) == c.batch:
				hi, more = ref, true
			default:
				batch = append(batch, stripeCount{ref: ref, live: s.live, refs: s.refs, len: s.len, saved: s.saved})
			}
			return !more
		})
		count := func(r reference) {
			ref := refOf(r.Extent)
			if compareStripes(ref, lo) >= 0 && (!more || compareStripes(ref, hi) < 0) && stripes.differs(stripeHash(ref)) {
				c.unref(batch, r)
			}
		}
		c.each(prefixExtent, func(k, v []byte) {
			if ino, _, x, ok := validExtent(k, v); ok && x.Kind == cfs.ExtentStripe {
				count(reference{Extent: &x, ino: ino})
			}
		})
		c.otherReferences(count)
		for _, s := range batch {
			if s.saved != 0 {
				c.bad("stripe %v of group %d miscounts its references from snapshots by %d", s.ref.Stripe, s.ref.PG, int32(s.saved))
			}
			if s.refs != 0 || s.live != 0 {
				c.bad("stripe %v of group %d has %d references (%d bytes) without an extent", s.ref.Stripe, s.ref.PG, int32(s.refs), int64(s.live))
			}
		}
	}
}

// unref subtracts a reference from its stripe, which is in the batch if it exists.
func (c *checker) unref(batch []stripeCount, r reference) {
	at, ok := slices.BinarySearchFunc(batch, refOf(r.Extent), func(s stripeCount, ref cfs.StripeRef) int { return compareStripes(s.ref, ref) })
	if !ok {
		c.bad("inode %d: extent [%d, %d) references stripe %v of group %d, which does not exist", r.ino, r.Off, r.End(), r.Stripe, r.PG)
		return
	}
	s := &batch[at]
	s.refs, s.live, s.saved = s.refs-1, s.live-r.Len, s.saved-uint32(flagIf(r.saved, 1))
	if s.len != r.StripeLen {
		c.bad("inode %d: extent [%d, %d) records %d bytes for stripe %v, which has %d", r.ino, r.Off, r.End(), r.StripeLen, r.Stripe, s.len)
	}
}

// feed checks that freed stripes are in order, and gone.
func (c *checker) feed() {
	next := c.marks[markFeedFirst]
	c.sized(prefixFeed, 9, func(k, v []byte) {
		f, ok := decodeFreed(u64of(k[1:]), v)
		if !ok || f.Pos != next {
			c.bad("garbage-collection queue record %x is invalid or not at position %d", k, next)
		}
		if next = u64of(k[1:]) + 1; c.has(stripeKey(f.PG, f.Stripe)) {
			c.bad("stripe %v of group %d is queued as freed but still exists", f.Stripe, f.PG)
		}
	})
	if next != c.marks[markFeedNext] {
		c.bad("the garbage-collection queue ends at %d, but its counter is %d", next, c.marks[markFeedNext])
	}
}
