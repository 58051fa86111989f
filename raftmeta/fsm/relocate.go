package fsm

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Rewriting a window would give a file its own copy of shared data, and cannot reach data that
// only snapshots hold. Relocation instead copies a whole stripe once, and points every version
// of each row at the copy.
const (
	// maxRelocationLooks bounds the live rows, and the images, that one query examines.
	maxRelocationLooks = 2048
	// maxPieces bounds the stripes that one stripe is copied to.
	maxPieces = 16
)

// urgency says which references to a group's stripes are relocated.
type urgency uint8

const (
	stays urgency = iota
	// movesIfLarge is movesIfCheaper for stripes that are too large to stay as three copies.
	movesIfLarge
	// movesIfCheaper is movesIfShared for stripes that no backup retains. The move only saves
	// space.
	movesIfCheaper
	// movesIfShared leaves the other stripes to cfs.QueryWindows.
	movesIfShared
	moves
)

// groupsToLeave returns the groups whose stripes should be relocated.
func (p *RestripePolicy) groupsToLeave(m *cfs.Map) map[cfs.PGID]urgency {
	// A rotation into narrow stripes would have to copy them twice.
	narrowed := p.best.K < layout.Target(m).Geometry.K
	leave, detours := map[cfs.PGID]urgency{}, layout.Detours(m)
	mayRotate := !p.degraded && !narrowed && !p.reclaimHeld
	for _, g := range m.Groups {
		waits := p.awaitsRebuild(g.ID)
		// Without spare space, a rotation goes on only where a copy frees as much as it takes.
		rotationFits := p.keySpare > 0 || !p.cramped && !waits
		switch {
		case g.Writable && !m.Encryption.MayWrite(&g):
			return nil // The groups of a new key are not planned yet.
		case g.Writable && !detours[g.ID]:
		case g.Key != m.Encryption.Key && mayRotate && rotationFits:
			leave[g.ID] = moves
		case waits:
			continue
		case p.stranded[g.ID] || !p.cramped && g.Protection().Less(p.weakest) && p.mayRewrite(g.Geometry):
			leave[g.ID] = movesIfShared
		case p.lesser[g.ID] && !p.cramped:
			leave[g.ID] = movesIfCheaper
		}
		if leave[g.ID] == stays && p.best.K > 1 && !p.degraded && !p.cramped && hasLargeCopies(&g, p.usage[g.ID]) {
			leave[g.ID] = movesIfLarge
		}
	}
	maps.DeleteFunc(leave, func(pg cfs.PGID, _ urgency) bool { return p.usage[pg].Stripes == 0 })
	return leave
}

// hasLargeCopies reports whether a group of three copies holds more than small stripes can. The
// totals spare a healthy cluster a scan of all extents.
func hasLargeCopies(g *cfs.PG, u cfs.GroupUsage) bool {
	return g.Geometry == cfs.Geo1p2 && u.RawBytes > u.Stripes*cfs.SmallStripe*uint64(g.Geometry.Total())
}

// selects reports whether an urgency applies to an extent of its group.
func (u urgency) selects(x *cfs.Extent) bool {
	return x.Kind == cfs.ExtentStripe && u != stays && (u != movesIfLarge || x.StripeLen > cfs.SmallStripe)
}

func (qr *querier) relocations(q *cfs.Query, p *RestripePolicy, a *cfs.Answer) {
	leaves := func(x *cfs.Extent) bool { return p.leave[x.PG].selects(x) }
	sparse := q.Sparse && qr.mayCompact(p)
	if len(p.leave) == 0 && !sparse {
		return
	}
	live, saved := qr.rowsIn(func(x *cfs.Extent) bool { return leaves(x) || sparse && mayBeSparse(x) }, q, a)
	var n *schema.Inode
	rows := slices.DeleteFunc(live, func(r cfs.ExtentRow) bool {
		s, ok := qr.stripe(schema.RefOf(&r.Extent))
		if !ok || !leaves(&r.Extent) && !qr.isWorthCompacting(s, &r.Extent, p) {
			return true
		}
		if n == nil || n.Ino != r.Ino {
			n, _ = qr.inode(r.Ino)
		}
		if n == nil || !n.Holds(r.Map, r.Extent.Off) {
			return true // A dead row is deleted soon, or becomes an image.
		}
		s.Shared = s.Shared && leaves(&r.Extent) // cfs.QueryWindows repacks what only files use.
		return p.leave[r.Extent.PG] != moves && !qr.outlives(s, n, &r.Extent, qr.newestIn(n.Cover()))
	})
	rows = append(rows, saved...)
	slices.SortFunc(rows, compareRows)
	var alone []cfs.ExtentRow
	for _, r := range rows {
		if leaves(&r.Extent) {
			a.Rows = append(a.Rows, r)
		} else {
			alone = append(alone, r)
		}
	}
	var taken uint64
	a.Rows = qr.affordable(a.Rows, p, &taken, func(pg cfs.PGID) bool { return p.leave[pg] > movesIfCheaper })
	a.Rows = slices.CompactFunc(a.Rows, func(x, y cfs.ExtentRow) bool { return compareRows(x, y) == 0 })
	a.SparseRows = qr.sparseRows(alone, p, taken)
}

// groupRows answers a cfs.QueryGroupRows.
func (qr *querier) groupRows(q *cfs.Query, a *cfs.Answer) {
	groups := map[cfs.PGID]urgency{}
	for _, id := range q.PGs {
		groups[id] = moves
	}
	live, saved := qr.rowsIn(func(x *cfs.Extent) bool { return groups[x.PG].selects(x) }, q, a)
	a.Rows = append(live, saved...)
}

// rowsIn returns one page of the extent rows that are selected, and of the images of such rows.
// It starts at the position in q, and stores the next one in a.
func (qr *querier) rowsIn(selects func(*cfs.Extent) bool, q *cfs.Query, a *cfs.Answer) (live, saved []cfs.ExtentRow) {
	from, end := schema.ExtentKey(q.Ino, uint32(q.Index), q.Off), []byte{schema.PrefixExtent + 1}
	saved, end = qr.savedRowsIn(selects, from, end)
	live, end = qr.liveRowsIn(selects, from, end)
	if a.More = len(end) == schema.ExtentKeyBytes; a.More {
		a.Next = cfs.Window{Ino: schema.InoAt(end, 1), End: uint64(schema.Uint32(end[9:])), Off: schema.Uint64(end[13:])}
	}
	return live, slices.DeleteFunc(saved, func(r cfs.ExtentRow) bool {
		return bytes.Compare(schema.ExtentKey(r.Ino, r.Map, r.Extent.End()), end) >= 0
	})
}

// spareFor returns the bytes of file data that copies of a group's stripes may take.
func (p *RestripePolicy) spareFor(pg cfs.PGID) uint64 {
	if p.leave[pg] == moves {
		return p.keySpare
	}
	return p.spare
}

// affordable drops the rows for whose stripes there is no space. A copy adds to taken unless it
// exists already, or moving these rows frees the old stripe. A stripe that a backup retains is
// copied only in the groups that evenIfRetained accepts.
func (qr *querier) affordable(rows []cfs.ExtentRow, p *RestripePolicy, taken *uint64, evenIfRetained func(cfs.PGID) bool) []cfs.ExtentRow {
	refs := map[cfs.StripeRef]uint32{}
	for i := range rows {
		refs[schema.RefOf(&rows[i].Extent)]++
	}
	waits := map[cfs.StripeRef]bool{}
	return slices.DeleteFunc(rows, func(r cfs.ExtentRow) bool {
		ref := schema.RefOf(&r.Extent)
		if wait, decided := waits[ref]; decided {
			return wait
		}
		s, ok := qr.stripe(ref)
		retained := ok && qr.retainer(s, schema.Forever) != nil
		switch waits[ref] = false; {
		case !ok, !retained && refs[ref] >= s.Refs, s.Moved && qr.relocatedTo(ref) != nil:
		case *taken >= p.spareFor(ref.PG), retained && !evenIfRetained(ref.PG):
			waits[ref] = true
		default:
			*taken += uint64(s.Len)
		}
		return waits[ref]
	})
}

func compareRows(a, b cfs.ExtentRow) int {
	return cmp.Or(cmp.Compare(a.Ino, b.Ino), cmp.Compare(a.Map, b.Map), cmp.Compare(a.Extent.End(), b.Extent.End()),
		schema.CompareStripes(schema.RefOf(&a.Extent), schema.RefOf(&b.Extent)))
}

// rowOf describes the stripe extent x as a version of the row with a key.
func rowOf(key []byte, x cfs.Extent) cfs.ExtentRow {
	x.Off = schema.Uint64(key[13:]) - x.Len // A piece of an image takes the place of its row.
	return cfs.ExtentRow{Ino: schema.InoAt(key, 1), Map: schema.Uint32(key[9:]), Extent: x}
}

// liveRowsIn returns the extent rows in [from, to) that are selected, and where it stopped.
func (qr *querier) liveRowsIn(selects func(*cfs.Extent) bool, from, to []byte) (rows []cfs.ExtentRow, end []byte) {
	looks, end := 0, to
	qr.Scan(from, to, func(k, v []byte) bool {
		if len(k) != schema.ExtentKeyBytes {
			qr.Corrupt(k)
			return false
		}
		if looks++; looks > maxRelocationLooks {
			end = bytes.Clone(k)
			return false
		}
		x, ok := schema.DecodeExtentInPlace(schema.Uint64(k[13:]), v)
		if !ok {
			qr.Corrupt(k)
		} else if selects(&x) {
			rows = append(rows, rowOf(k, x))
		}
		return ok
	})
	return rows, end
}

// savedRowsIn is like liveRowsIn for the images of those rows.
func (qr *querier) savedRowsIn(selects func(*cfs.Extent) bool, from, to []byte) (rows []cfs.ExtentRow, end []byte) {
	looks, end := 0, to
	var last []byte
	qr.Scan(append([]byte{schema.PrefixImage}, from...), append([]byte{schema.PrefixImage}, to...), func(k, v []byte) bool {
		key, _, xs, ok := schema.DecodeSavedExtents(k, v)
		if !ok {
			qr.Corrupt(k)
			return false
		}
		if looks++; looks > maxRelocationLooks && !bytes.Equal(key, last) {
			end = bytes.Clone(key)
			return false
		}
		last = append(last[:0], key...)
		for _, x := range xs {
			if selects(&x) {
				rows = append(rows, rowOf(key, x))
			}
		}
		return true
	})
	return rows, end
}

// relocation is a stripe and its copy.
type relocation struct {
	old    cfs.StripeRef
	size   uint32
	pieces []cfs.Extent // Off is the offset in the old stripe
}

// apply returns what an extent becomes, or nil if the copy does not have its bytes.
func (r *relocation) apply(x *cfs.Extent) (parts []cfs.Extent) {
	if x.Kind != cfs.ExtentStripe || schema.RefOf(x) != r.old || x.StripeLen != r.size {
		return nil
	}
	lo, hi := uint64(x.StripeOff), uint64(x.StripeOff)+x.Len
	if lo < r.pieces[0].Off || hi > r.pieces[len(r.pieces)-1].End() {
		return nil
	}
	for _, p := range r.pieces {
		if p.Off < hi && p.End() > lo {
			part := p.Slice(max(p.Off, lo), min(p.End(), hi))
			part.Off += x.Off - lo
			parts = append(parts, part)
		}
	}
	return parts
}

func (t *tx) relocate(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if !t.features().volumes {
		return cfs.Unsupported
	}
	if len(op.Expect) != 1 || len(op.Extents) > maxPieces {
		return cfs.Invalid
	}
	asked := ops.AsRelocate(op)
	want, partial := &asked.Rows[0], asked.RowOnly && t.features().tenants
	at, end := uint64(0), uint64(want.StripeLen)
	if partial {
		at, end = uint64(want.StripeOff), uint64(want.StripeOff)+want.Len
	}
	for i := range op.Extents {
		if x := &op.Extents[i]; x.Kind != cfs.ExtentStripe || x.Off != at {
			return cfs.Invalid
		}
		at += op.Extents[i].Len
	}
	if at != end {
		return cfs.Invalid
	}
	if partial {
		return t.relocatePart(op)
	}
	r := &relocation{schema.RefOf(want), want.StripeLen, t.relocatedTo(schema.RefOf(want))}
	taken := *op
	if taken.Extents = r.pieces; r.pieces == nil || len(op.Extents) > 0 && t.stripes.checkStripe(op, &op.Extents[0]) == cfs.KindOK && !r.pieces[0].SameBytes(&op.Extents[0]) {
		// A second copy is committed too, so that it is freed without waiting for reclaim.
		taken.Extents = slices.Concat(r.pieces, op.Extents)
	}
	if k := t.stripes.admit(&taken); k != cfs.KindOK {
		return k
	}
	if r.pieces == nil {
		r.pieces = op.Extents
		t.stripes.recordRelocation(r)
		if old, ok := t.stripe(r.old); ok {
			t.stripes.claim(r.pieces, volumeOf(old))
		}
	}
	t.relocateRow(op.Ino, asked.Map, want.End(), r)
	key := schema.ExtentKey(op.Ino, asked.Map, want.End())
	t.images.relocate(key, key, r)
	for i := range taken.Extents {
		t.stripes.unref(&taken.Extents[i])
	}
	return cfs.KindOK
}

// relocatePart points a row at a copy of its own bytes.
func (t *tx) relocatePart(op *cfs.Op) cfs.Kind {
	if k := t.stripes.admit(op); k != cfs.KindOK {
		return k
	}
	asked := ops.AsRelocate(op)
	want := &asked.Rows[0]
	r, key := &relocation{schema.RefOf(want), want.StripeLen, op.Extents}, schema.ExtentKey(op.Ino, asked.Map, want.End())
	t.stripes.claim(op.Extents, asked.Volume)
	if old := *want; t.features().policies {
		old.Off = uint64(old.StripeOff)
		t.stripes.inheritOrigins(op.Extents, []cfs.Extent{old})
	}
	if live := t.relocateRow(op.Ino, asked.Map, want.End(), r); !t.images.relocate(key, key, r) && !live {
		// An earlier relocation has split an image, whose key has the end of its last piece.
		t.images.relocate(key, schema.ExtentKey(op.Ino, asked.Map, want.End()+uint64(cfs.Geo4p2.MaxData())), r)
	}
	for i := range op.Extents {
		t.stripes.unref(&op.Extents[i])
	}
	return cfs.KindOK
}

// relocateRow changes a live row. The inode stays as it is, because its bytes do.
func (t *tx) relocateRow(i cfs.Ino, m uint32, end uint64, r *relocation) (changed bool) {
	key := schema.ExtentKey(i, m, end)
	x, ok := txn.Load(&t.View, key, func(b []byte) (cfs.Extent, bool) { return schema.DecodeExtent(end, b) })
	parts := r.apply(&x)
	if n, alive := t.inode(i); !ok || parts == nil || !alive || !n.Holds(m, x.Off) {
		return false
	}
	for j := range parts {
		t.stripes.ref(&parts[j])
		if len(parts) == 1 { // Snapshots go on sharing the row.
			t.PutPreserved(key, t.Encode().Extent(&parts[j]))
		} else {
			t.set(schema.ExtentKey(i, m, parts[j].End()), t.Encode().Extent(&parts[j]))
		}
	}
	t.stripes.unref(&x)
	return true
}
