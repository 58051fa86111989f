package check

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// stripeCount is a stripe's row, less the references that were found.
type stripeCount struct {
	ref   cfs.StripeRef
	live  uint64
	refs  uint32
	len   uint32
	saved uint32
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
	stripes := newTally(c.counters[schema.Inodes] + c.counters[schema.RawBytes]/usualStripeBytes)
	c.each(schema.PrefixStripe, func(k, v []byte) {
		if s := c.stripe(k, v); s != nil {
			s.addTo(stripes, 1)
		}
	})
	remove := func(r reference) {
		s := stripeCount{ref: schema.RefOf(r.Extent), live: r.Len, refs: 1, len: r.StripeLen, saved: uint32(schema.FlagIf(r.saved, 1))}
		s.addTo(stripes, -1)
	}
	c.extents(remove)
	c.otherReferences(remove)
	if !stripes.balanced() {
		c.recountStripes(stripes)
	}
	c.sized(schema.PrefixRelocation, 22, func(k, v []byte) {
		if s, ok := c.lookup(k[1:], schema.DecodeStripe); !ok || !s.Moved || !schema.DecodeMessage(v, &schema.RelocationRow{}) {
			c.fault("relocation %x is invalid or has no stripe", k)
		}
	})
	c.sized(schema.PrefixUnreferenced, 21, func(k, _ []byte) {
		id := cfs.StripeID{Session: cfs.SessionID(schema.Uint64(k[1:])), Counter: schema.Uint64(k[9:])}
		if s, ok := c.lookup(schema.StripeKey(cfs.PGID(schema.Uint32(k[17:])), id), schema.DecodeStripe); !ok || s.Refs != 0 {
			c.fault("stripe %v of group %d is listed as unreferenced, but is referenced or missing", id, schema.Uint32(k[17:]))
		}
	})
}

// stripe checks a row of the stripe table by itself.
func (c *checker) stripe(k, v []byte) *stripeCount {
	s, ok := schema.DecodeStripe(v)
	ref, whole := schema.StripeOfKey(k)
	if !ok || !whole {
		c.fault("invalid stripe record %x", k)
		return nil
	}
	c.report.Stripes++
	if g := c.groups[ref.PG]; g != nil {
		g.Stripes++
		g.Raw += uint64(g.geometry.ShardSize(s.Len)) * uint64(g.geometry.Total())
	} else {
		c.fault("stripe %v is in group %d, which does not exist", ref.Stripe, ref.PG)
	}
	if s.Parked {
		if c.parked++; s.Refs != 0 {
			c.fault("stripe %v of group %d is parked for a backup, but is referenced", ref.Stripe, ref.PG)
		}
	} else if s.Refs == 0 {
		if sess := c.sessions[ref.Stripe.Session]; (sess == nil || ref.Stripe.Counter < sess.Floor) && !c.has(schema.EndedKey(ref.Stripe.Session)) {
			c.fault("stripe %v of group %d is unreferenced and below its session's stripe floor", ref.Stripe, ref.PG)
		}
		if !c.has(schema.UnreferencedKey(ref.Stripe, ref.PG)) {
			c.fault("stripe %v of group %d is not listed as unreferenced", ref.Stripe, ref.PG)
		}
	}
	return &stripeCount{ref: ref, live: s.Live, refs: s.Refs, len: s.Len, saved: s.Saved}
}

// fileCount is the file whose extents are being checked.
type fileCount struct {
	ino   cfs.Ino
	m     uint32
	node  *schema.Inode // nil where the rows await deletion
	end   uint64        // of the last row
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
			if file.node.Stored != file.bytes {
				c.fault("inode %d records %d stored bytes, but its extents cover %d", file.ino, file.node.Stored, file.bytes)
			}
		}
	}
	c.each(schema.PrefixExtent, func(k, v []byte) {
		ino, m, x, ok := validExtent(k, v)
		if !ok {
			c.fault("invalid extent row %x", k)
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
		if n := file.node; n != nil && n.Hints&schema.SoleInline != 0 && (x.Kind != cfs.ExtentInline || x.Off != 0 || x.Len != n.Stored) {
			c.fault("inode %d is flagged as having one inline extent, but has another at offset %d", ino, x.Off)
		}
		c.row(file, &x)
	})
	leave()
	if live != c.stored {
		c.fault("inodes record %d stored bytes, but extents cover %d", c.stored, live)
	}
}

// usesMap reports whether m is the inode's extent map, or the second one of an inode with a cut.
func usesMap(n *schema.Inode, m uint32) bool {
	isHighMap := n.Cut > 0 && n.HighMap == m
	return n.Map == m || isHighMap
}

// file starts the check of an extent map.
func (c *checker) file(ino cfs.Ino, m uint32) *fileCount {
	f := &fileCount{ino: ino, m: m}
	if n, ok := c.lookup(schema.InodeKey(ino), schema.DecodeInode); ok && usesMap(n, m) {
		f.node = n
		if !n.IsRegular() {
			c.fault("inode %d has extents, but mode %o is not a regular file", ino, n.Mode)
		}
	}
	var staged schema.Stage
	if c.anyStaged {
		staged, _ = c.lookup(schema.StageKey(ino), schema.DecodeStage)
	}
	dead := f.node == nil && staged.Map != m || f.node != nil && f.node.Cut > 0 && m == f.node.Map
	if queued := c.isQueued(ino, m); queued != dead {
		c.fault("inode %d map %d must be either live (%v) or queued for deletion (%v)", ino, m, f.node != nil, queued)
	}
	return f
}

// row checks an extent row against the one before it.
func (c *checker) row(f *fileCount, x *cfs.Extent) {
	c.report.Extents++
	if x.Off < f.end {
		c.fault("inode %d map %d: extent [%d, %d) overlaps the previous one, which ends at %d", f.ino, f.m, x.Off, x.End(), f.end)
	}
	if n := f.node; n != nil && n.Cut > 0 && (x.Off < n.Cut && x.End() > n.Cut || f.m == n.HighMap && x.Off < n.Cut) {
		c.fault("inode %d map %d: extent [%d, %d) is inconsistent with the truncation at %d", f.ino, f.m, x.Off, x.End(), n.Cut)
	}
	f.end = x.End()
	f.bytes += x.Len
	switch x.Kind {
	case cfs.ExtentInline:
		c.inline += x.Len
	case cfs.ExtentStripe:
		if uint64(x.StripeOff)+x.Len > uint64(x.StripeLen) {
			c.fault("inode %d: extent [%d, %d) exceeds its stripe %v", f.ino, x.Off, x.End(), x.Stripe)
		}
	}
}

// validExtent decodes an extent row.
func validExtent(k, v []byte) (ino cfs.Ino, m uint32, x cfs.Extent, ok bool) {
	if len(k) != schema.ExtentKeyBytes {
		return 0, 0, x, false
	}
	x, ok = schema.DecodeExtentInPlace(schema.Uint64(k[13:]), v)
	return schema.InoAt(k, 1), schema.Uint32(k[9:]), x, ok
}

// recountStripes counts the references of the stripes about which the tables may disagree, a batch
// of them at a time.
func (c *checker) recountStripes(stripes tally) {
	var lo, hi cfs.StripeRef
	for first, more := true, true; more && c.wantsFaults(first); first, lo = false, hi {
		var batch []stripeCount
		more = false
		c.state.Scan(schema.StripeKey(lo.PG, lo.Stripe), []byte{schema.PrefixStripe + 1}, func(k, v []byte) bool {
			s, ok := schema.DecodeStripe(v)
			ref, whole := schema.StripeOfKey(k)
			switch {
			case !ok || !whole || !stripes.differs(stripeHash(ref)):
			case len(batch) == c.batch:
				hi, more = ref, true
			default:
				batch = append(batch, stripeCount{ref: ref, live: s.Live, refs: s.Refs, len: s.Len, saved: s.Saved})
			}
			return !more
		})
		count := func(r reference) {
			ref := schema.RefOf(r.Extent)
			if schema.CompareStripes(ref, lo) >= 0 && (!more || schema.CompareStripes(ref, hi) < 0) && stripes.differs(stripeHash(ref)) {
				c.unref(batch, r)
			}
		}
		c.each(schema.PrefixExtent, func(k, v []byte) {
			if ino, _, x, ok := validExtent(k, v); ok && x.Kind == cfs.ExtentStripe {
				count(reference{Extent: &x, ino: ino})
			}
		})
		c.otherReferences(count)
		for _, s := range batch {
			if s.saved != 0 {
				c.fault("stripe %v of group %d miscounts its references from snapshots by %d", s.ref.Stripe, s.ref.PG, int32(s.saved))
			}
			if s.refs != 0 || s.live != 0 {
				c.fault("stripe %v of group %d has %d references (%d bytes) without an extent", s.ref.Stripe, s.ref.PG, int32(s.refs), int64(s.live))
			}
		}
	}
}

// unref subtracts a reference from its stripe, which is in the batch if it exists.
func (c *checker) unref(batch []stripeCount, r reference) {
	at, ok := slices.BinarySearchFunc(batch, schema.RefOf(r.Extent), func(s stripeCount, ref cfs.StripeRef) int { return schema.CompareStripes(s.ref, ref) })
	if !ok {
		c.fault("inode %d: extent [%d, %d) references stripe %v of group %d, which does not exist", r.ino, r.Off, r.End(), r.Stripe, r.PG)
		return
	}
	s := &batch[at]
	s.refs, s.live, s.saved = s.refs-1, s.live-r.Len, s.saved-uint32(schema.FlagIf(r.saved, 1))
	if s.len != r.StripeLen {
		c.fault("inode %d: extent [%d, %d) records %d bytes for stripe %v, which has %d", r.ino, r.Off, r.End(), r.StripeLen, r.Stripe, s.len)
	}
}

// feed checks that freed stripes are in order, and gone.
func (c *checker) feed() {
	next := c.counters[schema.FeedFirst]
	c.sized(schema.PrefixFeed, 9, func(k, v []byte) {
		f, ok := schema.DecodeFreed(schema.Uint64(k[1:]), v)
		if !ok || f.Pos != next {
			c.fault("garbage-collection queue record %x is invalid or not at position %d", k, next)
		}
		if next = schema.Uint64(k[1:]) + 1; c.has(schema.StripeKey(f.PG, f.Stripe)) {
			c.fault("stripe %v of group %d is queued as freed but still exists", f.Stripe, f.PG)
		}
	})
	if next != c.counters[schema.FeedNext] {
		c.fault("the garbage-collection queue ends at %d, but its counter is %d", next, c.counters[schema.FeedNext])
	}
}
