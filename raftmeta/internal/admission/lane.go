package admission

import (
	"cmp"
	"container/heap"
	"slices"
)

// lane is a weighted fair queue. Virtual time is measured in the rows that each busy flow has had.
type lane struct {
	window   int // commands are admitted while admitted is below it
	admitted int // rows
	waiting  int // rows
	now      int // the virtual time; it follows the waiting flow that has had least

	// Both heaps hold the shares with waiting tickets.
	byStart, byFinish shareHeap
}

// share is the state of a flow in one lane.
type share struct {
	start   int       // the virtual time up to which the flow has been served
	arrived int       // the virtual time at which it last ceased to be idle
	tickets []*Ticket // that wait, by sequence number
	// interrupted is set if a ticket has left without being served. Clients cancel and resend a
	// command that waits for seconds, and would never be served if that made them newcomers.
	interrupted bool

	startEntry, finishEntry heapEntry
}

func (l *lane) hasRoom() bool { return l.admitted < l.window }

// arrive keeps a flow from saving up the time for which it was idle.
func (l *lane) arrive(s *share) {
	switch {
	case len(s.tickets) > 0:
	case s.interrupted:
		s.start = max(s.start, l.now-l.window) // It keeps its place, but no more credit than that takes.
	default:
		// The time goes back when interrupted flows return, which must not count as this one's debt.
		s.start -= max(0, s.arrived-l.now)
		s.start, s.arrived = max(s.start, l.now), l.now
	}
}

// add makes a ticket wait.
func (l *lane) add(s *share, t *Ticket) {
	at, _ := slices.BinarySearchFunc(s.tickets, t, func(a, b *Ticket) int { return cmp.Compare(a.req.Seq, b.req.Seq) })
	s.tickets = slices.Insert(s.tickets, at, t)
	l.waiting += t.rows
	l.now = min(l.now, s.start)
	l.reorder(s)
}

// remove undoes add.
func (l *lane) remove(s *share, t *Ticket) {
	at := slices.Index(s.tickets, t)
	s.tickets = slices.Delete(s.tickets, at, at+1)
	l.waiting -= t.rows
	l.reorder(s)
}

// next returns the waiting ticket that would finish first if all flows were served at once, or nil.
func (l *lane) next() *Ticket {
	if len(l.byFinish) == 0 {
		return nil
	}
	return l.byFinish[0].share.tickets[0]
}

// admit charges a flow with the estimated cost of a command.
func (l *lane) admit(s *share, rows int) {
	l.now = s.start
	if len(l.byStart) > 0 {
		l.now = min(l.now, l.byStart[0].key)
	}
	l.admitted += rows
	s.start, s.interrupted = s.start+rows, false
	l.reorder(s)
}

// release ends an admission, and replaces its estimate by the actual cost.
func (l *lane) release(s *share, estimated, actual int) {
	l.admitted -= estimated
	s.start += actual - estimated
	if l.waiting == 0 { // The command has kept no other waiting, so its flow owes nothing.
		s.start = min(s.start, l.now)
	}
	l.reorder(s)
}

// reorder updates the heaps after a change of s.
func (l *lane) reorder(s *share) {
	if len(s.tickets) == 0 {
		l.byStart.drop(&s.startEntry)
		l.byFinish.drop(&s.finishEntry)
		return
	}
	l.byStart.put(&s.startEntry, s, s.start)
	l.byFinish.put(&s.finishEntry, s, s.start+s.tickets[0].rows)
}

// heapEntry is the place of a share in a shareHeap.
type heapEntry struct {
	share      *share // nil unless it is in the heap
	key, index int
}

// shareHeap implements heap.Interface, with the lowest key first.
type shareHeap []*heapEntry

func (h *shareHeap) put(e *heapEntry, s *share, key int) {
	e.key = key
	if e.share != nil {
		heap.Fix(h, e.index)
		return
	}
	e.share, e.index = s, len(*h)
	heap.Push(h, e)
}

func (h *shareHeap) drop(e *heapEntry) {
	if e.share != nil {
		heap.Remove(h, e.index)
		e.share = nil
	}
}

func (h shareHeap) Len() int           { return len(h) }
func (h shareHeap) Less(i, j int) bool { return h[i].key < h[j].key }
func (h *shareHeap) Push(e any)        { *h = append(*h, e.(*heapEntry)) }

func (h shareHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *shareHeap) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	*h = slices.Delete(*h, last, last+1)
	return e
}
