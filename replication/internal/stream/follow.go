package stream

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

const (
	// maxQueuedBytes bounds the encoded size of the records that wait to be applied, and leastRecord
	// is what a smaller one counts as.
	maxQueuedBytes = 16 << 20
	leastRecord    = 1 << 10
)

// follow applies the peer's outbox from the inbox's position on, until an error. One goroutine
// pulls records, while this one has their data copied and commits them.
func (a *Applier) follow(ctx context.Context) error {
	pulling, cancel := context.WithCancel(ctx)
	pulled := make(chan []*record, maxQueuedBytes/leastRecord)
	a.queue.room = semaphore.NewWeighted(maxQueuedBytes)
	var pullErr error
	go func(from repl.Inbox, room *semaphore.Weighted) {
		defer close(pulled)
		pullErr = a.pull(pulling, from, room, pulled)
	}(a.inbox, a.queue.room)

	err := a.drainQueue(pulling, pulled)
	if err == nil {
		err = pullErr
	}
	err = a.spool.interrupted(ctx, err)
	cancel()
	for range pulled {
	}
	a.queue.clear()
	return err
}

// drainQueue applies pulled records until an error, or until there will be no more.
func (a *Applier) drainQueue(ctx context.Context, pulled <-chan []*record) (err error) {
	timer, saved := time.NewTimer(0), time.Now()
	defer timer.Stop()
	for q := &a.queue; err == nil && (pulled != nil || len(q.entries) > 0); {
		for len(pulled) > 0 {
			q.push(<-pulled)
		}
		if err = q.prefetch(ctx); err != nil {
			break
		}
		_, data := q.run(0)
		wait := a.nextRetry.Sub(a.Now())
		if data != nil {
			wait = spoolEvery - time.Since(saved)
		} else if saved = time.Now(); len(q.entries) > 0 || wait <= 0 {
			err = a.advance(ctx)
			continue
		}
		if wait <= 0 {
			saved, err = time.Now(), a.spool.save(ctx)
			continue
		}
		timer.Reset(wait)
		select {
		case records, open := <-pulled:
			if q.push(records); !open {
				pulled = nil
			}
		case <-data:
		case <-timer.C:
		}
		if data == nil {
			saved = time.Now()
		}
	}
	return err
}

// pull subscribes to the peer's outbox, and sends its records to out.
func (a *Applier) pull(ctx context.Context, from repl.Inbox, room *semaphore.Weighted, out chan<- []*record) error {
	type result struct {
		resp *response
		err  error
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	pulling, cancel := context.WithCancel(ctx)
	defer cancel()
	var window [pullWindow]chan result
	req := request{verb: verbPull, stream: from.Stream, subscription: rand.Uint64(), position: from.Position}
	ask := func(seq uint64) {
		req, done := req, make(chan result, 1)
		req.seq, window[seq%pullWindow] = seq, done
		calls.Go(func() {
			resp, err := a.call(pulling, &req)
			done <- result{resp, err}
		})
	}
	for seq := range uint64(pullWindow) {
		ask(seq)
	}
	for seq, position := uint64(0), from.Position; ; seq++ {
		got := <-window[seq%pullWindow]
		if got.err != nil {
			return got.err
		}
		if got.resp.gap {
			return errGap
		}
		ask(seq + pullWindow)
		var records []*record
		from, total := originsOf(got.resp), int64(0)
		for _, b := range got.resp.records {
			r, err := a.receive(b, position, from)
			if err != nil {
				return err
			}
			r.weight = min(int64(max(len(b), leastRecord)), maxQueuedBytes-total)
			records, total, position = append(records, r), total+r.weight, position+uint64(len(r.entries))
		}
		if room.Acquire(ctx, total) != nil {
			return canceled(ctx)
		}
		if len(records) > 0 {
			out <- records
		}
	}
}

// receive decodes a record, and takes its entries from a position on.
func (a *Applier) receive(b []byte, position uint64, from origins) (*record, error) {
	var in repl.Record
	err := repl.Decode(b, &in)
	if err != nil || position < in.Position || position-in.Position >= uint64(len(in.Entries)) {
		a.Log.Warn("the other site sent an invalid record; syncing instead", "position", position, "err", err)
		return nil, errGap
	}
	r := &record{index: in.Index, committed: time.Unix(0, in.TimeNS), received: a.Now(), origins: from}
	for k, changes := range in.Entries[position-in.Position:] {
		e := &entry{Entry: changes, record: r, position: position + uint64(k)}
		e.Conflicts = validConflicts(e.Conflicts)
		for i := range e.Inodes {
			n := &e.Inodes[i]
			if err := a.admit(n); err != nil {
				a.Log.Warn("the other site sent an invalid change; merging its present state instead", "position", e.position, "err", err)
				e.invalid = true
				continue
			}
			e.latest = max(e.latest, n.Latest())
			if n.Content != nil && slices.ContainsFunc(n.Content.Extents, inStripe) {
				needed := slices.DeleteFunc(slices.Clone(n.Content.Extents), func(x cfs.Extent) bool { return !inStripe(x) })
				r.writes = append(r.writes, &write{inode: n, needed: needed})
			}
		}
		r.entries = append(r.entries, e)
	}
	r.entries[len(r.entries)-1].last = true
	return r, nil
}
