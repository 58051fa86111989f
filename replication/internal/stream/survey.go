package stream

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/replication/internal/spans"
)

// maxShadows bounds the later writes to one file that a survey remembers.
const maxShadows = 4096

// survey finds the superseded data of the records that are still waiting for theirs, and with it
// the runs. It divides those that would not fit one command.
func (q *queue) survey() {
	start := time.Now()
	var waiting []*record
	for _, r := range q.writers {
		if !r.arrived() {
			waiting = append(waiting, r)
		}
	}
	for _, e := range q.entries {
		e.divided = false
	}
	q.findSuperseded(waiting)
	if parts := divide(q.entries); len(parts) > 0 {
		q.findSuperseded(waiting)
		for _, part := range parts { // A shorter run within it may not fit.
			part[0].record.until = part[len(part)-1].position + 1
		}
	}
	q.grown, q.nextSurvey = false, start.Add(max(surveyEvery, surveyParts*time.Since(start)))
}

// findSuperseded sets record.until and write.needed. It looks ahead only to the next boundary.
func (q *queue) findSuperseded(waiting []*record) {
	written, writes := map[cfs.Ino]bool{}, map[*repl.Inode]*write{}
	for _, r := range waiting {
		r.until = 0
		for _, w := range r.writes {
			written[w.inode.Ino], writes[w.inode] = true, w
		}
	}
	files := map[cfs.Ino]*future{}
	for _, e := range slices.Backward(q.entries) {
		if e.isBoundary() {
			files = map[cfs.Ino]*future{}
		}
		for i := range e.Inodes {
			n := &e.Inodes[i]
			if !written[n.Ino] || e.invalid {
				continue
			}
			if files[n.Ino] == nil {
				files[n.Ino] = &future{links: map[uint64]bool{}}
			}
			files[n.Ino].precede(e, n, writes[n])
		}
	}
}

// future is what the entries after some point do to a file. Positions are those after an entry.
type future struct {
	links   map[uint64]bool // whose last change has been seen
	named   bool            // one of them ends live
	removed uint64          // the position of its last removal
	shadows spans.Map[uint64]
}

// precede adds an earlier change. If that is a write, it first trims its needed extents.
func (f *future) precede(e *entry, n *repl.Inode, w *write) {
	for _, l := range n.Links {
		if !f.links[l.ID] {
			f.links[l.ID], f.named, f.removed = true, f.named || l.Live(), max(f.removed, e.position+1)
		}
	}
	if w != nil {
		f.trim(e.record, w)
	}
	if c := n.Content; c != nil && len(f.shadows) < maxShadows {
		f.shadows.Set(c.Cut, repl.NoCut, e.position+1)
		for _, x := range c.Extents {
			if x.Kind != cfs.ExtentUnwritten {
				f.shadows.Set(x.Off, x.End(), e.position+1)
			}
		}
	}
}

func (f *future) trim(r *record, w *write) {
	w.needed = nil
	for _, x := range w.inode.Content.Extents {
		if !inStripe(x) {
			continue
		}
		for s := range f.shadows.Cover(x.Off, x.End()) {
			if s.Value == 0 && !f.named {
				s.Value = f.removed
			}
			if r.until = max(r.until, s.Value); s.Value == 0 {
				w.needed = append(w.needed, x.Slice(s.Off, s.End))
			}
		}
	}
}
