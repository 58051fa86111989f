package optrace

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// What a Recorder keeps of the slow.
const (
	// SlowAfter is what an operation takes at least to be kept among the slowest.
	SlowAfter = time.Millisecond
	// window is the time that keepEach of each kind are kept for, and windows how many of these there are: more than an hour.
	window   = 10 * time.Minute
	windows  = 7
	keepEach = 20
	// maxKinds bounds the kinds that clients tell of, with the process's own, which are few and always have room: some 90 are in use.
	// maxWith bounds the records that are kept with all operations. A record is some 800 bytes: both together are at most 60 MB, with
	// what slices have to spare, and mostly less than one.
	maxKinds = 128
	maxWith  = 16384
	// MaxTold bounds the operations that Take gives at once: more wait for the next time.
	MaxTold = 64
)

// Recorder keeps what one process has done, and what it was told. It may be used by any number of goroutines.
type Recorder struct {
	node  uint16
	began time.Time
	free  sync.Pool // *Record
	off   atomic.Bool

	mu    sync.Mutex
	ring  []*Record // nil: not used yet
	ids   []uint64  // of those in the ring, side by side: Keep looks at all of them while others wait
	next  int
	kinds map[kind]*[windows]slowest
	with  int // records with the operations in kinds
	now   int // the window of the newest of these
}

// kind is what is compared with each other.
type kind struct {
	name   Name
	served bool
}

// slowest is the slowest operations of a kind in a window of time.
type slowest struct {
	number int // of the window, since the recorder began
	ops    []kept
}

type kept struct {
	Trace
	at   time.Duration // since the recorder began
	told bool          // by Take
}

// New makes the recorder of a server, or with 0 of a mount. It keeps so many of the newest operations, of about 800 bytes each.
func New(node uint16, newest int) *Recorder {
	return &Recorder{node: node, began: time.Now(), ring: make([]*Record, newest), ids: make([]uint64, newest), kinds: map[kind]*[windows]slowest{}}
}

// Pause turns a recorder off, and on again: of what begins while it is off nothing is noted.
func (r *Recorder) Pause(off bool) {
	if r != nil {
		r.off.Store(off)
	}
}

// blank is an empty record.
func (r *Recorder) blank() *Record {
	rec, _ := r.free.Get().(*Record)
	if rec == nil {
		rec = &Record{}
	}
	rec.n = 0
	return rec
}

// record takes a record over.
func (r *Recorder) record(rec *Record) {
	rec.Node = r.node
	r.mu.Lock()
	old := r.ring[r.next]
	r.ring[r.next], r.ids[r.next] = rec, rec.ID
	r.next = (r.next + 1) % len(r.ring)
	if rec.Took >= SlowAfter {
		r.keepLocked(rec, "", nil)
	}
	r.mu.Unlock()
	if old != nil {
		r.free.Put(old)
	}
}

// keepLocked keeps a copy of a record, and with it others, if it is among the slowest.
func (r *Recorder) keepLocked(rec *Record, client string, with []Record) {
	at := time.Since(r.began)
	if number := int(at / window); number != r.now {
		r.now = number
		r.forgetLocked()
	}
	w := r.windowLocked(kind{rec.Kind, rec.Served()}, rec.Node == r.node)
	if w == nil {
		return
	}
	i := len(w.ops)
	if i < keepEach {
		w.ops = append(w.ops, kept{})
	} else {
		for j := range w.ops {
			if i == keepEach || w.ops[j].Took < w.ops[i].Took {
				i = j
			}
		}
		if rec.Took <= w.ops[i].Took {
			return
		}
	}
	if r.with+len(with) > maxWith {
		with = nil
	}
	k := &w.ops[i]
	r.with += len(with) - len(k.With)
	k.Record, k.Client, k.With, k.at, k.told = *rec, client, with, at, false
}

// forgetLocked drops the windows that are too old, and kinds that have no other.
func (r *Recorder) forgetLocked() {
	for k, all := range r.kinds {
		left := 0
		for i := range all {
			w := &all[i]
			if w.number <= r.now-windows {
				for j := range w.ops {
					r.with -= len(w.ops[j].With)
				}
				*w = slowest{}
			}
			left += len(w.ops)
		}
		if left == 0 {
			delete(r.kinds, k)
		}
	}
}

// windowLocked is the present window of a kind; nil where there are too many kinds, and it is none of the process's own.
func (r *Recorder) windowLocked(k kind, own bool) *slowest {
	all := r.kinds[k]
	if all == nil {
		if len(r.kinds) >= maxKinds && !own {
			return nil
		}
		all = &[windows]slowest{}
		r.kinds[k] = all
	}
	w := &all[r.now%windows]
	w.number = r.now
	return w
}

// eachLocked calls f with what is kept of the slow.
func (r *Recorder) eachLocked(f func(k *kept)) {
	for _, all := range r.kinds {
		for w := range all {
			for i := range all[w].ops {
				f(&all[w].ops[i])
			}
		}
	}
}

// Take is the slowest operations of a mount that it has not given before, each with what the mount did for it behind its back.
func (r *Recorder) Take() []Trace {
	var out []Trace
	var behind []Record
	r.mu.Lock()
	r.eachLocked(func(k *kept) {
		if !k.told && len(out) < MaxTold {
			k.told = true
			out = append(out, k.Trace)
		}
	})
	if len(out) > 0 {
		for _, rec := range r.ring {
			if rec != nil && rec.behind() {
				behind = append(behind, *rec)
			}
		}
		r.eachLocked(func(k *kept) { // what a long operation waited for may have left the ring
			if k.behind() {
				behind = append(behind, k.Record)
			}
		})
	}
	r.mu.Unlock()
	for i := range out {
		out[i].addAwaited(out[i].Record, behind)
	}
	return out
}

// Keep keeps what a mount has told of, each operation with the records of this server that belong to it.
func (r *Recorder) Keep(client string, told []Trace) {
	if r == nil {
		return
	}
	asked := askedBy(told)
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, id := range r.ids {
		if asked[id] != nil {
			asked.add(r.ring[i])
		}
	}
	for i := range told {
		r.keepLocked(&told[i].Record, client, told[i].With)
	}
}

// complete adds to operations what is kept of their requests elsewhere: with a commit that mounts have told of before the fsync
// ended that waited for it, when the ring had them still.
func (r *Recorder) complete(told []Trace) {
	for i := range told {
		told[i].With = slices.Clone(told[i].With) // it is that which is kept
	}
	asked := askedBy(told)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.eachLocked(func(k *kept) {
		asked.add(&k.Record)
		for i := range k.With {
			asked.add(&k.With[i])
		}
	})
}

// Slowest is the slowest operations that ended within a time, the slowest first: at most so many of those that mounts have told of,
// and as many requests that this server has served. They are of one kind or, where that is empty, of all, without what belongs to
// another operation: what mounts commit behind an application's back, and requests of what they have told of.
// Background requests are listed only if their kind is given.
func (r *Recorder) Slowest(of string, within time.Duration, most int) []Trace {
	if r == nil {
		return nil
	}
	var told, served []Trace
	known := map[uint64]bool{} // requests that belong to what a mount has told of
	r.mu.Lock()
	r.eachLocked(func(k *kept) {
		if of == "" && !k.Served() {
			for s := range k.asked() {
				known[s.ID] = true
			}
		}
	})
	after := time.Since(r.began) - within
	r.eachLocked(func(k *kept) {
		switch {
		case k.at < after || of != "" && k.Kind != NameOf(of) || of == "" && (k.behind() || known[k.ID] || IsBackground(k.Kind.String())):
		case k.Served():
			served = append(served, k.Trace)
		default:
			told = append(told, k.Trace)
		}
	})
	r.mu.Unlock()
	told = first(told, most)
	r.complete(told)
	return append(told, first(served, most)...)
}

// first is the slowest of some, at most so many.
func first(ts []Trace, most int) []Trace {
	slices.SortFunc(ts, func(a, b Trace) int { return cmp.Or(cmp.Compare(b.Took, a.Took), cmp.Compare(a.ID, b.ID)) })
	return ts[:min(most, len(ts))]
}

// Find is what is known of an operation, by its id or that of one of its requests.
func (r *Recorder) Find(id uint64) []Trace {
	if r == nil {
		return nil
	}
	same := func(rec *Record) bool { return rec.ID&^requestMask == id&^requestMask }
	var out []Trace
	r.mu.Lock()
	r.eachLocked(func(k *kept) {
		if same(&k.Record) || slices.ContainsFunc(k.With, func(w Record) bool { return same(&w) }) {
			out = append(out, k.Trace)
		}
	})
	for _, rec := range r.ring {
		if rec != nil && same(rec) {
			out = append(out, Trace{Record: *rec})
		}
	}
	r.mu.Unlock()
	r.complete(out)
	return out
}
