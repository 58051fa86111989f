package stream

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// A queue of more than shortQueue entries is searched for superseded data every surveyEvery,
	// and for at most 1/surveyParts of the time.
	shortQueue  = 256
	surveyEvery = 100 * time.Millisecond
	surveyParts = 5
	// maxExtensions is how often the first run may grow. Without a bound, a writer that is faster than
	// the link would supersede every version of its files before it has arrived.
	maxExtensions = 3
)

// record is a record of the peer on its way into the site.
type record struct {
	index     uint64
	committed time.Time
	received  time.Time
	entries   []*entry
	origins   origins
	weight    int64 // in the queue

	writes []*write
	data   *transfer // of their needed extents; nil until it is started
	// until is the position after the last entry that supersedes some of its data, or 0.
	until uint64
}

// write is a change of a file that has data in stripes.
type write struct {
	inode   *repl.Inode
	needed  []cfs.Extent // that no entry of its run supersedes
	started []cfs.Extent // those that were needed when the record's transfer started
}

// entry is an entry of a record.
type entry struct {
	repl.Entry
	record   *record
	position uint64
	last     bool   // of its record
	invalid  bool   // it cannot be replayed
	fetched  bool   // the file of its bare link has been asked for
	latest   uint64 // time in its versions
	// A run ends after the entry if the last survey has divided it there, or if it was split there
	// after its plan did not fit one command.
	divided, split bool
}

func (e *entry) isBoundary() bool { return e.divided || e.split }

// inos returns the inodes that the entry changes or hints at.
func (e *entry) inos() []cfs.Ino {
	inos := slices.Clone(e.Hints)
	for i := range e.Inodes {
		inos = append(inos, e.Inodes[i].Ino)
	}
	return inos
}

func (e *entry) isMarker() bool { return e.Barrier != 0 || e.Ack != 0 }

// arrived reports whether copying the record's data has succeeded or failed.
func (r *record) arrived() bool {
	return len(r.writes) == 0 || r.data != nil && r.data.pending() == nil
}

// stale reports whether the record's transfer is for other extents than those that it needs now.
func (r *record) stale() bool {
	sameRange := func(x, y cfs.Extent) bool { return x.Off == y.Off && x.Len == y.Len }
	return r.data != nil && slices.ContainsFunc(r.writes, func(w *write) bool { return !slices.EqualFunc(w.needed, w.started, sameRange) })
}

// err returns why the record's data could not be copied.
func (r *record) err() error {
	if r.data == nil {
		return nil
	}
	return r.data.err()
}

// queue holds the entries that wait to be applied, and has their data copied ahead.
//
// Data is superseded if a later entry overwrites or deletes it. It is then not copied, and all
// entries up to that one form a run, which is applied in one command. A run that is too large
// for that is divided, and the data that is current at the end of each part is copied after all.
// This is only a forecast: a plan copies whatever it lacks.
type queue struct {
	a       *Applier
	room    *semaphore.Weighted // nil in tests
	entries []*entry
	writers []*record // that have writes

	grown      bool // since the last survey
	nextSurvey time.Time
	extensions int // of the first run
}

func (q *queue) push(records []*record) {
	for _, r := range records {
		if q.entries, q.grown = append(q.entries, r.entries...), true; len(r.writes) > 0 {
			q.writers = append(q.writers, r)
		}
	}
}

// pop forgets the first n entries.
func (q *queue) pop(n int) {
	for _, e := range q.entries[:n] {
		if r := e.record; e.last && len(r.writes) > 0 {
			r.data.release()
			q.writers[0], q.writers = nil, q.writers[1:]
		}
		if e.last && q.room != nil {
			q.room.Release(e.record.weight)
		}
	}
	clear(q.entries[:n])
	q.entries, q.extensions = q.entries[n:], 0
}

func (q *queue) clear() { q.pop(len(q.entries)) }

// run returns the entries from one on that belong together: the rest of its record, and all up to
// those that supersede their data. It also returns a channel to wait for if data is on its way.
func (q *queue) run(from int) (run []*entry, data <-chan struct{}) {
	until := uint64(0)
	for n, e := range q.entries[from:] {
		if r := e.record; data == nil && r.data != nil {
			data = r.data.pending()
		}
		if until = max(until, e.record.until); e.isBoundary() || e.last && e.position+1 >= until {
			return q.entries[from : from+n+1], data
		}
	}
	return nil, nil
}

// prefetch starts copying the needed data of the first run, and of some records after it.
func (q *queue) prefetch(ctx context.Context) error {
	if len(q.writers) == 0 {
		return nil
	}
	first, _ := q.run(0)
	cramped := q.a.relief.cramped()
	if q.grown && !cramped && q.extensions < maxExtensions && (len(q.entries) <= shortQueue || q.writers[0].data == nil || !time.Now().Before(q.nextSurvey)) {
		q.survey()
		if longer, _ := q.run(0); len(longer) > len(first) {
			first, q.extensions = longer, q.extensions+1
		}
	}
	var due []*record
	ahead, limit := uint64(0), q.a.copier.prefetchBytes()
	for _, r := range q.writers {
		later := r.entries[0].position > first[len(first)-1].position
		if r.data == nil && later && (cramped || ahead >= limit) {
			break
		}
		if r.data == nil || r.stale() {
			due = append(due, r)
		}
		for _, w := range r.writes {
			if later {
				ahead += max(dataBytes(w.needed), leastCompared)
			}
		}
	}
	return q.start(ctx, due)
}

// start gives records new transfers. Their old ones end last, so that needed fetches continue.
func (q *queue) start(ctx context.Context, due []*record) error {
	if len(due) == 0 {
		return nil
	}
	if slices.ContainsFunc(due, (*record).stale) {
		// Abandoned stripes would keep their space until reclaim finds them.
		if err := q.a.spool.save(ctx); err != nil {
			return err
		}
	}
	for _, r := range due {
		defer r.data.release()
	}
	return q.a.view(func(local fsm.Replica) error {
		for _, r := range due {
			r.data = q.a.copier.newTransfer(ctx)
			for _, w := range r.writes {
				if w.started = w.needed; len(w.needed) > 0 && !isMerged(local, w.inode) {
					r.data.add(local, wanted{ino: w.inode.Ino, xs: &w.needed, origins: r.origins})
				}
			}
			r.data.start()
		}
		return nil
	})
}

// isMerged reports whether the site already has a write, or has removed its file.
func isMerged(local fsm.Replica, n *repl.Inode) bool {
	if have := local.Content(n.Ino); have != (cfs.Version{}) {
		return repl.Compare(have, n.Content.Version) >= 0
	}
	mine, _ := local.Inode(n.Ino)
	return mine.Birth == nil && len(mine.Links) > 0
}
