package mapdelta

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

// maxChanges bounds the history of a table. It exceeds the groups of the largest map.
const maxChanges = 64 << 10

// schema describes one of the map's lists, whose rows ascend by ID.
type schema[V any] struct {
	id    func(*V) uint32
	equal func(a, b *V) bool
	only  func([]V) *cfs.Map // returns a map with nothing but the rows
}

var (
	nodeSchema = schema[cfs.Node]{
		id:    func(n *cfs.Node) uint32 { return uint32(n.ID) },
		equal: same[cfs.Node],
		only:  func(rows []cfs.Node) *cfs.Map { return &cfs.Map{Nodes: rows} },
	}
	deviceSchema = schema[cfs.Device]{
		id:    func(d *cfs.Device) uint32 { return uint32(d.ID) },
		equal: same[cfs.Device],
		only:  func(rows []cfs.Device) *cfs.Map { return &cfs.Map{Devices: rows} },
	}
	jobSchema = schema[cfs.Job]{
		id:    func(j *cfs.Job) uint32 { return uint32(j.Device) },
		equal: same[cfs.Job],
		only:  func(rows []cfs.Job) *cfs.Map { return &cfs.Map{Jobs: rows} },
	}
	groupSchema = schema[cfs.PG]{
		id:    func(g *cfs.PG) uint32 { return uint32(g.ID) },
		equal: sameGroup,
		only:  func(rows []cfs.PG) *cfs.Map { return &cfs.Map{Groups: rows} },
	}
)

func same[V comparable](a, b *V) bool { return *a == *b }

func sameGroup(a, b *cfs.PG) bool {
	return a.Epoch == b.Epoch && a.Writable == b.Writable && a.Geometry == b.Geometry &&
		a.Key == b.Key && a.Salt == b.Salt && (shared(a.Slots, b.Slots) || slices.Equal(a.Slots, b.Slots))
}

// shared reports whether two slices are the same memory. Successive maps share whatever has not
// changed, so this saves most comparisons.
func shared[V any](a, b []V) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0])
}

// search returns the index of the row with an ID, and whether it exists.
func (s schema[V]) search(rows []V, id uint32) (int, bool) {
	lo, hi := 0, len(rows)
	for lo < hi {
		if mid := (lo + hi) / 2; s.id(&rows[mid]) < id {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo, lo < len(rows) && s.id(&rows[lo]) == id
}

// patch returns base without the dropped rows and with the changed ones. It returns base itself if
// there is no change.
func (s schema[V]) patch(base, changed []V, dropped []uint32) []V {
	if len(changed)+len(dropped) == 0 {
		return base
	}
	stale := make([]bool, len(base))
	drop := func(id uint32) {
		if i, ok := s.search(base, id); ok {
			stale[i] = true
		}
	}
	for _, id := range dropped {
		drop(id)
	}
	for i := range changed {
		drop(s.id(&changed[i]))
	}
	slices.SortFunc(changed, func(a, b V) int { return cmp.Compare(s.id(&a), s.id(&b)) })
	rows := make([]V, 0, len(base)+len(changed))
	for i := range base {
		for len(changed) > 0 && s.id(&changed[0]) < s.id(&base[i]) {
			rows, changed = append(rows, changed[0]), changed[1:]
		}
		if !stale[i] {
			rows = append(rows, base[i])
		}
	}
	if rows = append(rows, changed...); len(rows) == 0 {
		return nil
	}
	return rows
}

// table is the newest state and the recent history of one of the map's lists.
type table[V any] struct {
	rows    []V
	changes []change          // ascending by version
	encoded map[uint32][]byte // a wirepb.Map with only that row; filled on demand
}

// change says that a row was added, modified or dropped in a version.
type change struct {
	version uint64
	id      uint32
}

// update records the rows of a newer version. It returns the oldest version that can still be the
// base of a delta.
func (t *table[V]) update(s schema[V], rows []V, version uint64) (oldestBase uint64) {
	if shared(t.rows, rows) {
		return 0
	}
	note := func(row *V) {
		t.changes = append(t.changes, change{version, s.id(row)})
		delete(t.encoded, s.id(row))
	}
	for old, now := t.rows, rows; len(old)+len(now) > 0; {
		switch {
		case len(now) == 0 || len(old) > 0 && s.id(&old[0]) < s.id(&now[0]):
			note(&old[0])
			old = old[1:]
		case len(old) == 0 || s.id(&now[0]) < s.id(&old[0]):
			note(&now[0])
			now = now[1:]
		default:
			if !s.equal(&old[0], &now[0]) {
				note(&now[0])
			}
			old, now = old[1:], now[1:]
		}
	}
	t.rows = rows
	if excess := len(t.changes) - maxChanges; excess > 0 {
		oldestBase, t.changes = t.changes[excess-1].version, t.changes[excess:]
	}
	return oldestBase
}

// encode returns the encoding of the row with an ID, or nil if there is none.
func (t *table[V]) encode(s schema[V], id uint32) ([]byte, error) {
	if encoded := t.encoded[id]; encoded != nil {
		return encoded, nil
	}
	i, ok := s.search(t.rows, id)
	if !ok {
		return nil, nil
	}
	encoded, err := proto.Marshal(wire.MapToPB(s.only(t.rows[i : i+1])))
	if err != nil {
		return nil, cfs.E("encode cluster map", cfs.Invalid, err)
	}
	if t.encoded == nil {
		t.encoded = map[uint32][]byte{}
	}
	t.encoded[id] = encoded
	return encoded, nil
}

// appendSince appends the rows that have changed after a version, or all if that is 0. It also
// returns the IDs of the rows that were dropped.
func (t *table[V]) appendSince(s schema[V], rows [][]byte, base uint64) (_ [][]byte, dropped []uint32, _ error) {
	ids := t.changedSince(s, base)
	rows = slices.Grow(rows, len(ids))
	for _, id := range ids {
		switch row, err := t.encode(s, id); {
		case err != nil:
			return nil, nil, err
		case row == nil:
			dropped = append(dropped, id)
		default:
			rows = append(rows, row)
		}
	}
	return rows, dropped, nil
}

// changedSince returns the ascending IDs of the rows for appendSince.
func (t *table[V]) changedSince(s schema[V], base uint64) (ids []uint32) {
	if base == 0 {
		for i := range t.rows {
			ids = append(ids, s.id(&t.rows[i]))
		}
		return ids
	}
	for i := len(t.changes) - 1; i >= 0 && t.changes[i].version > base; i-- {
		ids = append(ids, t.changes[i].id)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
