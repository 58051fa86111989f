package commitqueue

import "time"

// maxSyncDelay bounds how long a batch of syncs in flight delays the next one. A batch can wait
// much longer for a recall, which must not stall the syncs of other files.
const maxSyncDelay = 10 * time.Millisecond

// syncGroup makes concurrent syncs share a command, as a database's group commit does. A sync is a
// commit that a caller waits for, that depends on no change, and that keeps its lease.
//
// Syncs wait for the batch of syncs that is in flight. They then wait for its callers, which
// usually sync again at once, but no longer than that batch took. A lone caller never waits.
type syncGroup struct {
	inFlight *Batch    // the newest batch of syncs, or nil after its reply
	callers  int       // the syncs that the last batch had or delayed
	until    time.Time // the end of the wait for as many
}

// countSyncs returns the number of syncs among the entries.
func countSyncs(entries []*Entry) (n int) {
	for _, e := range entries {
		if e.isSync {
			n++
		}
	}
	return n
}

// heldUntil returns until when the due commits wait, or the zero time. Other commits never wait,
// because another client or a later change may need them, and the syncs go with them.
func (g *syncGroup) heldUntil(now time.Time, due []*Entry) time.Time {
	if len(due) == 0 || len(due) >= enoughEntries/2 || countSyncs(due) < len(due) {
		return time.Time{}
	}
	var until time.Time
	switch {
	case g.inFlight != nil:
		until = g.inFlight.began.Add(maxSyncDelay)
	case len(due) < g.callers:
		until = g.until
	}
	if !now.Before(until) {
		return time.Time{}
	}
	return until
}

func (g *syncGroup) sent(b *Batch) {
	if countSyncs(b.Entries) == len(b.Entries) {
		g.inFlight = b
	}
}

// finished records the reply to a batch, and the commits that have become due meanwhile.
func (g *syncGroup) finished(now time.Time, b *Batch, due []*Entry) {
	if b != g.inFlight {
		return
	}
	g.inFlight = nil
	g.callers = len(b.Entries) + countSyncs(due)
	g.until = now.Add(min(now.Sub(b.began), rejoinFor))
}

// GroupsSyncs reports whether several callers are syncing. A sync that bypassed the queue then
// would take a command of its own, and make the others wait for it in vain.
func (q *Queue) GroupsSyncs() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.syncs.callers > 1 && time.Since(q.syncs.until) < rejoinFor
}
