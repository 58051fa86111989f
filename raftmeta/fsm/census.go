package fsm

import (
	"cmp"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

const (
	// censusPage bounds the work of one Census.Step, in rows of a scan.
	censusPage = 8192
	// seekCost is the cost of a point read or a seek, in the same unit.
	seekCost = 8
	// maxSampled bounds the stripes whose references a census remembers, at about 100 bytes each.
	maxSampled = 1 << 17
)

// Holding is the file data, without parity, that only one kind of reference keeps on the devices.
type Holding struct {
	Bytes uint64
	// Freed is the part that is freed once those references are gone. The rest shares its stripes
	// with other references, or a backup retains it.
	Freed uint64
}

func (h *Holding) add(bytes uint64, freed bool) {
	if h.Bytes += bytes; freed {
		h.Freed += bytes
	}
}

// SnapshotSet identifies the snapshots of one directory.
type SnapshotSet struct {
	Dir cfs.Ino
	// Safety distinguishes the snapshots that replication has taken from all others.
	Safety bool
}

// SetHolding is the data whose newest snapshot is in a set.
type SetHolding struct {
	SnapshotSet
	Holding
}

// Holdings is the result of a Census. Each data byte of each stripe counts once, for the first of
// Files, Open, Snapshots, Outbox and Pending that refers to it.
type Holdings struct {
	// Index is the log index at which the census began.
	Index uint64
	// Estimated is set if the division between those five comes from a sample of the stripes.
	Estimated bool

	Files     uint64
	Open      Holding // deleted files that are still open
	Snapshots Holding
	Outbox    Holding // changes that the other site has not acknowledged
	Pending   Holding // references and stripes that are queued for deletion
	// Backups is the parked stripes. Freed is the part that no manual backup retains.
	Backups Holding
	// Dead is the unreferenced bytes of referenced stripes. It is a lower bound, because a stripe
	// records only the total length of its references. Freed is the part that no backup retains.
	Dead Holding
	// Parity is the rest of the shards: parity, further copies and padding.
	Parity uint64

	Sets []SetHolding // the parts of Snapshots, largest first
}

// Census finds out what holds the cluster's space, in steps of bounded cost. The state may change
// between steps. Data that changes its holder meanwhile may then be counted for neither or both.
//
// A stripe's row has the total length of all its references. The census first collects the
// references that are not those of live files (censusrefs.go), and then subtracts them while it
// reads the stripe table. It therefore never reads the extents of live files.
type Census struct {
	result Holdings
	phase  int
	from   []byte // the next key of the phase, or nil at its start
	budget int    // left in this step

	sample   stripeSample
	owners   snapshotOwners
	sets     map[SnapshotSet]*Holding
	geometry map[cfs.PGID]cfs.Geometry

	referenced    uint64 // data bytes that any extent names
	ofOthers      uint64 // the part of those that no live file names
	raw, totalRaw uint64 // bytes of shards that are counted, and that existed at the start
}

// NewCensus returns a census that has not begun.
func NewCensus() *Census {
	return &Census{
		sample: stripeSample{limit: maxSampled, stripes: map[cfs.StripeRef]otherRefs{}},
		owners: snapshotOwners{sets: map[uint64]SnapshotSet{}, foreign: map[schema.Cover]uint64{}},
		sets:   map[SnapshotSet]*Holding{}, geometry: map[cfs.PGID]cfs.Geometry{},
	}
}

// Step reads the next page from r. It returns the result after the last page, and nil before.
func (c *Census) Step(r Reader) (*Holdings, error) {
	qr := inspect(r)
	if c.result.Index == 0 {
		c.result.Index, c.totalRaw = qr.Counter(schema.Applied), qr.Counter(schema.RawBytes)
	}
	phases := [...]func(*querier) (done bool){c.openFiles, c.queuedRows, c.images, c.outbox, c.parked, c.stripes}
	for c.budget = censusPage; c.budget > 0 && c.phase < len(phases) && qr.Err() == nil; {
		if phases[c.phase](qr) {
			c.phase, c.from = c.phase+1, nil
		}
	}
	if qr.Err() != nil || c.phase < len(phases) {
		return nil, qr.Err()
	}
	return c.finish(), nil
}

// Progress returns the bytes of shards that are counted, and a total that is above them.
func (c *Census) Progress() (done, total uint64) { return c.raw, max(c.totalRaw, c.raw+1) }

// Deleting reports whether deleted files, snapshots or backups have references left for OpReap.
func Deleting(r Reader) (bool, error) {
	qr := inspect(r)
	queued := qr.AnyKey([]byte{schema.PrefixQueue}) || qr.AnyKey([]byte{schema.PrefixSnapshot, schema.SnapshotDeleted}) ||
		qr.AnyKey([]byte{schema.PrefixBackup, schema.BackupDropped})
	return queued, qr.Err()
}

// scan calls fn for the remaining rows in [lo, hi) while the budget lasts, and reports whether
// none is left. fn may charge further costs, and must not use k and v after another read.
func (c *Census) scan(qr *querier, lo, hi []byte, fn func(k, v []byte)) (done bool) {
	if slices.Compare(c.from, lo) > 0 {
		lo = slices.Clone(c.from)
	}
	done = true
	qr.Scan(lo, hi, func(k, v []byte) bool {
		if c.budget <= 0 {
			c.from, done = slices.Clone(k), false
			return false
		}
		c.budget--
		fn(k, v)
		return qr.Err() == nil
	})
	return done
}

// parked counts the stripes that only backups retain.
func (c *Census) parked(qr *querier) bool {
	lo := schema.ParkedKey(0, nil)
	return c.scan(qr, lo, []byte{schema.PrefixBackup, schema.BackupParked + 1}, func(k, _ []byte) {
		ref, ok := schema.StripeOfKey(k[min(len(lo), len(k)):])
		if !ok {
			qr.Corrupt(k)
			return
		}
		id := schema.Uint64(k[2:])
		c.budget -= seekCost
		s, ok := qr.stripe(ref)
		if !ok {
			qr.Corrupt(schema.StripeKey(ref.PG, ref.Stripe))
			return
		}
		c.addShards(qr, ref.PG, s)
		if qr.retainer(s, id+1) == nil { // Its backups have been dropped.
			c.result.Pending.add(uint64(s.Len), true)
			return
		}
		c.result.Backups.add(uint64(s.Len), !slices.ContainsFunc(qr.backups(), func(b *schema.Backup) bool {
			return !b.Scheduled && b.ID <= id && s.Born <= b.Until
		}))
	})
}

// stripes counts all other stripes.
func (c *Census) stripes(qr *querier) bool {
	return c.scan(qr, []byte{schema.PrefixStripe}, []byte{schema.PrefixStripe + 1}, func(k, v []byte) {
		s, ok := schema.DecodeStripe(v)
		ref, whole := schema.StripeOfKey(k)
		if !ok || !whole {
			qr.Corrupt(k)
			return
		}
		if s.Parked {
			return
		}
		c.addShards(qr, ref.PG, s)
		retained, used := qr.retainer(s, schema.Forever) != nil, min(s.Live, uint64(s.Len))
		if s.Refs == 0 { // It waits for its session's floor.
			c.result.Pending.add(uint64(s.Len), !retained)
			return
		}
		c.referenced += used
		c.result.Dead.add(uint64(s.Len)-used, !retained)
		if refs, ok := c.sample.stripes[ref]; ok {
			c.divide(s, &refs, retained)
		}
	})
}

// addShards counts a stripe's space on the devices.
func (c *Census) addShards(qr *querier, pg cfs.PGID, s *schema.Stripe) {
	geometry, known := c.geometry[pg]
	if !known {
		c.budget -= seekCost
		g, ok := txn.Load(&qr.View, schema.GroupKey(pg), schema.DecodePG)
		if !ok {
			qr.Corrupt(schema.GroupKey(pg))
			return
		}
		geometry, c.geometry[pg] = g.Geometry, g.Geometry
	}
	raw := uint64(geometry.ShardSize(s.Len)) * uint64(geometry.Total())
	c.raw += raw
	c.result.Parity += raw - uint64(s.Len)
}

// divide assigns the bytes of a sampled stripe that no live file uses.
func (c *Census) divide(s *schema.Stripe, refs *otherRefs, retained bool) {
	if s.Saved == 0 { // Its images have been deleted since they were read.
		refs.saved = 0
	}
	ofFiles := s.Live - min(s.Live, refs.open+refs.saved+refs.outbox+refs.queued)
	left := min(s.Live, uint64(s.Len)) - min(ofFiles, uint64(s.Len))
	c.ofOthers += left << c.sample.shift
	take := func(length uint64) (bytes uint64, freed bool) {
		bytes = min(left, length)
		left -= bytes
		return bytes << c.sample.shift, !retained && length+refs.queued >= s.Live
	}
	c.result.Open.add(take(refs.open))
	if bytes, freed := take(refs.saved); bytes > 0 {
		c.result.Snapshots.add(bytes, freed)
		if c.sets[refs.set] == nil {
			c.sets[refs.set] = &Holding{}
		}
		c.sets[refs.set].add(bytes, freed && !refs.severalSets)
	}
	c.result.Outbox.add(take(refs.outbox))
	c.result.Pending.add(left<<c.sample.shift, !retained && refs.queued >= s.Live)
}

func (c *Census) finish() *Holdings {
	h := c.result
	h.Files, h.Estimated = c.referenced-min(c.referenced, c.ofOthers), c.sample.shift > 0
	for set, holding := range c.sets {
		h.Sets = append(h.Sets, SetHolding{set, *holding})
	}
	slices.SortFunc(h.Sets, func(a, b SetHolding) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Dir, b.Dir),
			cmp.Compare(schema.FlagIf(a.Safety, 1), schema.FlagIf(b.Safety, 1)))
	})
	return &h
}

// otherRefs sums the lengths of a stripe's references that do not belong to live files.
type otherRefs struct {
	open, saved, outbox, queued uint64

	newest      uint64      // the newest snapshot that needs the stripe
	set         SnapshotSet // of that snapshot
	severalSets bool        // snapshots of another set need it too
}

// stripeSample holds the otherRefs of one in 1<<shift stripes. It starts with all stripes, and
// drops half of them whenever it is full.
type stripeSample struct {
	stripes map[cfs.StripeRef]otherRefs
	limit   int
	shift   uint
}

func (s *stripeSample) selects(ref cfs.StripeRef) bool {
	const odd = 0x9e3779b97f4a7c15
	h := (uint64(ref.Stripe.Session)*odd ^ ref.Stripe.Counter) * odd
	return (h^h>>32)*odd>>(64-s.shift) == 0
}

// update applies change to the references of an extent's stripe, if the sample has that stripe.
func (s *stripeSample) update(x *cfs.Extent, change func(*otherRefs)) {
	ref := schema.RefOf(x)
	if x.Kind != cfs.ExtentStripe || !s.selects(ref) {
		return
	}
	refs := s.stripes[ref]
	change(&refs)
	if s.stripes[ref] = refs; len(s.stripes) > s.limit {
		s.shift++
		maps.DeleteFunc(s.stripes, func(ref cfs.StripeRef, _ otherRefs) bool { return !s.selects(ref) })
	}
}
