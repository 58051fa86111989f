package fsm

import (
	"encoding/binary"
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// rows returns up to limit extents of a map that overlap [off, end), and whether there are more.
func (vw *view) rows(i cfs.Ino, m uint32, off, end uint64, limit int) (rows []cfs.Extent, more bool) {
	if off >= end {
		return nil, false
	}
	vw.Scan(schema.ExtentKey(i, m, off+1), schema.After(schema.MapKey(schema.PrefixExtent, i, m)), func(k, v []byte) bool {
		x, ok := schema.DecodeExtent(binary.BigEndian.Uint64(k[len(k)-8:]), v)
		if !ok {
			vw.Corrupt(k)
			return false
		}
		if x.Off >= end {
			return false
		}
		if len(rows) == limit {
			more = true
			return false
		}
		rows = append(rows, x)
		return true
	})
	return rows, more
}

// fileRows is like rows for a file, which has two maps during a truncation.
func (vw *view) fileRows(n *schema.Inode, off, end uint64, limit int) (rows []cfs.Extent, more bool) {
	if n.Stored == 0 { // an empty scan would visit every level of the store
		return nil, false
	}
	if off >= n.Cut {
		return vw.rows(n.Ino, n.MapAt(off), off, end, limit)
	}
	rows, more = vw.rows(n.Ino, n.Map, off, min(end, n.Cut), limit)
	if more || end <= n.Cut {
		return rows, more
	}
	above, more := vw.rows(n.Ino, n.HighMap, n.Cut, end, limit-len(rows))
	return append(rows, above...), more
}

// addRow stores an extent row and references what it names.
func (t *tx) addRow(n *schema.Inode, x *cfs.Extent) {
	t.stripes.ref(x)
	t.putRow(n, x)
}

// putRow stores an extent row whose bytes are referenced already.
func (t *tx) putRow(n *schema.Inode, x *cfs.Extent) {
	if x.Off < n.Cut && n.Cut < x.End() {
		below, above := x.Slice(x.Off, n.Cut), x.Slice(n.Cut, x.End())
		t.addRow(n, &below)
		t.addRow(n, &above)
		t.stripes.unref(x)
		return
	}
	t.storeExtent(n, x)
}

// CountUsage counts what groups hold in a state of before that was kept. It does
// nothing to another: what it counts follows from the stripe table, so each replica
// may do it when it likes.
func CountUsage(kv KV) error {
	t := newTx(kv, 0)
	if t.AnyKey([]byte{schema.PrefixUsage}) || t.Err() != nil {
		return t.Err()
	}
	var groups []cfs.PG
	txn.List(&t.View, schema.PrefixGroup, schema.DecodePG, func(g *cfs.PG) { groups = append(groups, *g) })
	for _, g := range groups {
		var u schema.Usage
		prefix := schema.StripeKey(g.ID, cfs.StripeID{})[:5]
		txn.Each(&t.View, prefix, schema.After(prefix), schema.DecodeStripe, func(_ []byte, s *schema.Stripe) bool {
			u.Stripes++
			u.Raw += uint64(g.Geometry.ShardSize(s.Len)) * uint64(g.Geometry.Total())
			return true
		})
		if u.Stripes > 0 {
			t.set(schema.UsageKey(g.ID), schema.EncodeUsage(u))
		}
	}
	return t.Commit(kv)
}

func (t *tx) write(op *cfs.Op, res *cfs.Result) cfs.Kind {
	n, ok := t.inode(op.Ino)
	if !ok {
		return cfs.Stale
	}
	if n.IsDir() {
		return cfs.IsDir
	}
	if !n.IsRegular() {
		return cfs.Invalid
	}
	if k := t.may(n, mayWrite); k != cfs.KindOK {
		return k
	}
	if k := t.stripes.admit(op); k != cfs.KindOK {
		return k
	}
	if ops.IsAppend(op) && op.Extents[0].Off != n.Size {
		return cfs.Conflict
	}
	if op.Attr.Size > cfs.MaxFileSize {
		return cfs.TooLarge
	}
	if op.Flags&cfs.WriteDivisible != 0 {
		t.replaced = max(t.replaced, MaxReplaced-t.reapableOf(MaxReplaced))
	}
	t.outbox.publishEdit(n, repl.NoCut, op.Extents)
	if k := t.putExtents(n, op.Extents); k != cfs.KindOK {
		return k
	}
	size := max(n.Size, op.Attr.Size)
	for i := range op.Extents {
		if x := &op.Extents[i]; x.Kind != cfs.ExtentHole {
			size = max(size, x.End())
		} else {
			t.absences.noteChange(n, schema.Shape)
		}
	}
	if k := t.mayGrow(n, op); k != cfs.KindOK {
		return k
	}
	if !op.KeepSize {
		n.Size = size
	}
	// The writer's clock says when, so that what it saw before the commit stays true.
	n.MtimeNS = t.Now
	if op.Attr.MtimeNS != 0 {
		n.MtimeNS = op.Attr.MtimeNS
	}
	if op.Flags&cfs.WriteRanged != 0 && n.CtimeNS < math.MaxInt64 && t.Level() >= cfs.LevelRanges {
		n.MtimeNS = max(n.MtimeNS, n.CtimeNS+1) // Later writes may have been committed first.
	}
	if op.Mask&cfs.SetCtime != 0 && n.CtimeNS < math.MaxInt64 && t.Level() >= cfs.LevelSuspension {
		n.CtimeNS++
	}
	n.CtimeNS = max(n.CtimeNS, n.MtimeNS)
	if op.Mask&cfs.SetKillPriv != 0 {
		t.killPriv(n)
	}
	t.wrote(n)
	t.putInode(n)
	res.Attr = n.Attr
	return cfs.KindOK
}

// putExtents writes extents that admit has referenced into a file, in order.
func (t *tx) putExtents(n *schema.Inode, xs []cfs.Extent) (k cfs.Kind) {
	for i := 0; i < len(xs) && k == cfs.KindOK; i++ {
		if x := &xs[i]; x.Kind == cfs.ExtentUnwritten {
			k = t.fillHoles(n, x)
		} else {
			k = t.replaceRange(n, x)
		}
	}
	return k
}

// met returns the rows that x meets, within what the command may still replace.
func (t *tx) met(n *schema.Inode, x *cfs.Extent) ([]cfs.Extent, cfs.Kind) {
	old, more := t.fileRows(n, x.Off, x.End(), MaxReplaced-t.replaced)
	if more {
		return nil, cfs.TooBig
	}
	t.replaced += len(old)
	return old, cfs.KindOK
}

// replaceRange makes [x.Off, x.End()) of the file what x, which is referenced
// already, says.
func (t *tx) replaceRange(n *schema.Inode, x *cfs.Extent) cfs.Kind {
	old, k := t.met(n, x)
	if k != cfs.KindOK {
		return k
	}
	for i := range old {
		t.trimRow(n, &old[i], x.Off, x.End())
	}
	if x.Kind != cfs.ExtentHole {
		t.putRow(n, x)
	}
	return cfs.KindOK
}

// trimRow removes [off, end) from a row and keeps what is left on either side.
// What is kept is referenced before the row lets go.
func (t *tx) trimRow(n *schema.Inode, row *cfs.Extent, off, end uint64) {
	n.Stored -= row.Len
	t.del(schema.ExtentKey(n.Ino, n.MapAt(row.Off), row.End()))
	if row.Off < off {
		left := row.Slice(row.Off, off)
		t.addRow(n, &left)
	}
	if row.End() > end {
		right := row.Slice(end, row.End())
		t.addRow(n, &right)
	}
	t.stripes.unref(row)
}

// fillHoles allocates what [x.Off, x.End()) does not have yet.
func (t *tx) fillHoles(n *schema.Inode, x *cfs.Extent) cfs.Kind {
	old, k := t.met(n, x)
	if k != cfs.KindOK {
		return k
	}
	at := x.Off
	for i := range old {
		if at < old[i].Off {
			t.addRow(n, &cfs.Extent{Off: at, Len: old[i].Off - at, Kind: cfs.ExtentUnwritten})
		}
		at = old[i].End()
	}
	if at < x.End() {
		t.addRow(n, &cfs.Extent{Off: at, Len: x.End() - at, Kind: cfs.ExtentUnwritten})
	}
	return cfs.KindOK
}

// swap replaces exactly the rows that the caller has read, if they are still so.
func (t *tx) swap(op *cfs.Op, res *cfs.Result) cfs.Kind {
	n, ok := t.inode(op.Ino)
	// Only the client knows that the new rows have the same bytes.
	if !ok || !n.IsRegular() || t.guardsContent(n) {
		return cfs.Conflict
	}
	if k := t.stripes.admit(op); k != cfs.KindOK {
		return k
	}
	for i := range op.Expect {
		want := &op.Expect[i]
		x, ok := txn.Load(&t.View, schema.ExtentKey(op.Ino, n.MapAt(want.Off), want.End()), func(b []byte) (cfs.Extent, bool) { return schema.DecodeExtent(want.End(), b) })
		if want.Kind == cfs.ExtentDigest {
			x = x.Digest()
		}
		if !ok || !x.SameBytes(want) {
			return cfs.Conflict
		}
	}
	// The new rows must lie where the old ones were, or a write in between could be lost.
	for i := range op.Extents {
		if !covered(&op.Extents[i], op.Expect) {
			return cfs.Conflict
		}
	}
	t.stripes.inheritOrigins(op.Extents, op.Expect)
	for i := range op.Extents {
		if k := t.replaceRange(n, &op.Extents[i]); k != cfs.KindOK {
			return k
		}
	}
	t.putInode(n) // the bytes are the same: no time changes
	res.Attr = n.Attr
	return cfs.KindOK
}

// covered reports that the rows, in order of offset, cover x without a gap.
func covered(x *cfs.Extent, rows []cfs.Extent) bool {
	at := x.Off
	for i := range rows {
		if rows[i].Off <= at && at < rows[i].End() {
			at = rows[i].End()
		}
	}
	return at >= x.End()
}

// truncate removes what lies at and above size. Few rows go one by one; many are left to
// OpReap.
func (t *tx) truncate(n *schema.Inode, size uint64) cfs.Kind {
	limit := min(cfs.MaxCommandExtents, MaxReplaced-t.replaced)
	// A cut would make later truncations Busy, which the write-back of a small file must never be.
	budgeted := size == 0 && t.features().contained
	if budgeted {
		limit = t.reapableOf(limit)
	}
	tail, more := t.fileRows(n, size, ^uint64(0), limit)
	switch {
	case !more:
		t.replaced += len(tail)
		if budgeted {
			t.reaped += len(tail)
		}
		for i := range tail {
			t.trimRow(n, &tail[i], size, ^uint64(0))
		}
	case size > 0:
		return t.sever(n, size)
	default:
		t.queueMap(n.Ino, n.Map)
		if n.Cut > 0 {
			t.queueMap(n.Ino, n.HighMap)
		}
		n.Map = t.nextMap(n)
		n.Cut, n.HighMap, n.Stored = 0, 0, 0
	}
	return cfs.KindOK
}
