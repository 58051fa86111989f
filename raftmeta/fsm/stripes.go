package fsm

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/config"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// stripeTable counts the references to stripes and inline data, and frees unreferenced stripes.
type stripeTable struct {
	*command
	named  int               // extents that count against cfs.MaxCommandExtents
	copied []repl.Provenance // to record after the last operation
	freed  bool              // a row was added to the delete feed
}

// admit validates and references the extents of an operation. It runs before any row is replaced,
// so that a stripe that moves within a file keeps a reference. A new stripe must belong to the
// session, be at or above its floor, and have been written in its group's current epoch.
func (st *stripeTable) admit(op *cfs.Op) cfs.Kind {
	if len(op.Extents) == 0 {
		return cfs.Invalid
	}
	if st.named += len(op.Extents) + len(op.Expect); st.named > cfs.MaxCommandExtents {
		return cfs.TooBig
	}
	st.markShared(op)
	for i := range op.Extents {
		x := &op.Extents[i]
		k := cfs.KindOK
		switch {
		case x.Len == 0:
			k = cfs.Invalid
		case x.Off > cfs.MaxFileSize || x.Len > cfs.MaxFileSize-x.Off:
			k = cfs.TooLarge
		case x.Kind == cfs.ExtentInline:
			k = st.checkInline(x)
		case x.Kind == cfs.ExtentStripe:
			k = st.checkStripe(op, x)
		case x.Kind > cfs.ExtentUnwritten:
			k = cfs.Invalid
		}
		if k != cfs.KindOK {
			return k
		}
		st.ref(x)
	}
	return cfs.KindOK
}

func (st *stripeTable) checkInline(x *cfs.Extent) cfs.Kind {
	switch total := st.Counter(schema.InlineBytes) + x.Len; {
	case x.Len > cfs.MaxInline || uint64(len(x.Inline)) != x.Len:
		return cfs.Invalid
	// Most writes need not read the limit.
	case total > config.MaxInlineBytes && total > st.config().InlineLimit():
		return cfs.InlineFull
	}
	return cfs.KindOK
}

func (st *stripeTable) checkStripe(op *cfs.Op, x *cfs.Extent) cfs.Kind {
	g, ok := txn.Load(&st.View, schema.GroupKey(x.PG), schema.DecodePG)
	switch {
	case !ok && x.PG != 0 && uint64(x.PG) < st.Counter(schema.NextPG):
		return cfs.StaleEpoch // the group has been dropped since
	case !ok:
		return cfs.Invalid
	case x.StripeLen > g.Geometry.MaxData() || x.Len > uint64(x.StripeLen) || uint64(x.StripeOff)+x.Len > uint64(x.StripeLen):
		return cfs.Invalid
	case x.Stripe.Counter == ^uint64(0): // no floor is above it: it could never be freed
		return cfs.Invalid
	}
	if s, ok := txn.Load(&st.View, schema.StripeKey(x.PG, x.Stripe), schema.DecodeStripe); ok {
		if s.Parked {
			return cfs.BelowFloor
		}
		if s.Len != x.StripeLen {
			return cfs.Invalid
		}
		return cfs.KindOK // another reference to a committed stripe
	}
	if x.Stripe.Session != st.sess || x.Stripe.Counter < st.floor(st.sess) {
		return cfs.BelowFloor
	}
	// A batch may have stripes from before and after an epoch change, so check every epoch.
	named := false
	for _, e := range op.Epochs {
		if e.PG != x.PG {
			continue
		}
		if e.Epoch != g.Epoch || !g.Writable {
			return cfs.StaleEpoch
		}
		named = true
	}
	if !named {
		return cfs.StaleEpoch
	}
	return cfs.KindOK
}

// ref adds an extent's reference to its data.
func (st *stripeTable) ref(x *cfs.Extent) {
	switch x.Kind {
	case cfs.ExtentInline:
		st.AddCounter(schema.InlineBytes, x.Len)
	case cfs.ExtentStripe:
		s, ok := txn.Load(&st.View, schema.StripeKey(x.PG, x.Stripe), schema.DecodeStripe)
		if !ok {
			if s = (&schema.Stripe{Len: x.StripeLen}); st.features().backups {
				s.Born = st.Index
			}
			st.addUsage(x.PG, 1, st.rawBytes(x.PG, x.StripeLen))
		} else if s.Refs == 0 {
			st.Delete(schema.UnreferencedKey(x.Stripe, x.PG))
		}
		s.Refs++
		s.Live += x.Len
		st.Put(schema.StripeKey(x.PG, x.Stripe), schema.EncodeStripe(s))
	}
}

// unref removes a reference. An unreferenced stripe is freed once it is below its session's floor;
// until then the session may commit it again.
func (st *stripeTable) unref(x *cfs.Extent) {
	switch x.Kind {
	case cfs.ExtentInline:
		st.AddCounter(schema.InlineBytes, -x.Len)
	case cfs.ExtentStripe:
		s, ok := txn.Load(&st.View, schema.StripeKey(x.PG, x.Stripe), schema.DecodeStripe)
		if !ok || s.Refs == 0 || s.Live < x.Len {
			st.Corrupt(schema.StripeKey(x.PG, x.Stripe))
			return
		}
		s.Refs--
		s.Live -= x.Len
		s.Shared = s.Shared && s.Refs > 1
		if s.Refs == 0 && x.Stripe.Counter < st.floor(x.Stripe.Session) {
			st.free(schema.RefOf(x), s)
			return
		}
		st.Put(schema.StripeKey(x.PG, x.Stripe), schema.EncodeStripe(s))
		if s.Refs == 0 {
			st.Put(schema.UnreferencedKey(x.Stripe, x.PG), []byte{schema.RecordVersion})
		}
	}
}

// refSaved counts the reference of an image to a stripe. Saved inline bytes do not count against
// the inline limit, because restriping cannot move them.
func (st *stripeTable) refSaved(x *cfs.Extent) {
	if x.Kind == cfs.ExtentStripe {
		st.ref(x)
		st.addSaved(x, 1)
	}
}

func (st *stripeTable) unrefSaved(x *cfs.Extent) {
	if x.Kind == cfs.ExtentStripe {
		st.addSaved(x, ^uint32(0))
		st.unref(x)
	}
}

func (st *stripeTable) addSaved(x *cfs.Extent, delta uint32) {
	key := schema.StripeKey(x.PG, x.Stripe)
	s, ok := txn.Load(&st.View, key, schema.DecodeStripe)
	if !ok {
		st.Corrupt(key)
		return
	}
	s.Saved += delta
	st.Put(key, schema.EncodeStripe(s))
}

// rawBytes returns the device space of a stripe with n data bytes.
func (st *stripeTable) rawBytes(pg cfs.PGID, n uint32) uint64 {
	g, ok := txn.Load(&st.View, schema.GroupKey(pg), schema.DecodePG)
	if !ok {
		st.Corrupt(schema.GroupKey(pg))
		return 0
	}
	return uint64(g.Geometry.ShardSize(n)) * uint64(g.Geometry.Total())
}

// addUsage changes the usage of a group and of the cluster. A decrease is a two's complement. An
// empty group has no row.
func (st *stripeTable) addUsage(pg cfs.PGID, stripes, raw uint64) {
	st.AddCounter(schema.RawBytes, raw)
	u, ok := txn.Load(&st.View, schema.UsageKey(pg), schema.DecodeUsage)
	if !ok && stripes != 1 {
		st.Corrupt(schema.UsageKey(pg)) // its stripes were never counted
		return
	}
	if u.Stripes += stripes; u.Stripes == 0 {
		st.Delete(schema.UsageKey(pg))
		return
	}
	u.Raw += raw
	st.Put(schema.UsageKey(pg), schema.EncodeUsage(u))
}

// freeBelow frees a batch of a session's unreferenced stripes below a floor, and reports whether
// none is left.
func (st *stripeTable) freeBelow(s cfs.SessionID, floor uint64) bool {
	lo, hi := schema.UnreferencedKey(cfs.StripeID{Session: s}, 0), schema.UnreferencedKey(cfs.StripeID{Session: s, Counter: floor}, 0)
	idle, all := st.FirstKeys(lo, hi, st.reapable())
	st.reaped += len(idle)
	for _, k := range idle {
		id := cfs.StripeID{Session: s, Counter: binary.BigEndian.Uint64(k[9:])}
		pg := cfs.PGID(binary.BigEndian.Uint32(k[17:]))
		row, ok := txn.Load(&st.View, schema.StripeKey(pg, id), schema.DecodeStripe)
		if !ok {
			st.Corrupt(schema.StripeKey(pg, id))
			return true
		}
		st.free(cfs.StripeRef{PG: pg, Stripe: id}, row)
	}
	return all
}

// free disposes of a stripe that can never be referenced again.
func (st *stripeTable) free(ref cfs.StripeRef, s *schema.Stripe) {
	st.Delete(schema.UnreferencedKey(ref.Stripe, ref.PG))
	st.parkOrDelete(ref, s, schema.Forever)
}

// delete moves a stripe from the stripe table to the delete feed.
func (st *stripeTable) delete(ref cfs.StripeRef, row *schema.Stripe) {
	if row.Copied {
		st.dropProvenance(ref)
	}
	if row.Moved {
		st.Delete(schema.RelocationKey(ref))
	}
	pg, s, n := ref.PG, ref.Stripe, row.Len
	st.Delete(schema.StripeKey(pg, s))
	st.addUsage(pg, ^uint64(0), -st.rawBytes(pg, n))
	st.appendToFeed(ref)
}

// floor returns a session's stripe floor, which is infinite if the session has ended.
func (vw *view) floor(s cfs.SessionID) uint64 {
	if sess, ok := txn.Load(&vw.View, schema.SessionKey(s), schema.DecodeSession); ok {
		return sess.Floor
	}
	return ^uint64(0)
}
