package stream

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// An applier keeps many numbered pulls outstanding, and the source answers them in order. A new
// record thus leaves at once, without waiting for a round trip.
const (
	// pullWindow is the number of outstanding pulls.
	pullWindow = 64
	// pullSpacing is the least time from a response that was not full to the next. It lets changes
	// share a command at the other site, and with pullWindow it covers a round trip of 320 ms.
	pullSpacing = 5 * time.Millisecond
	// pullBytes is the size at which a response takes no more records.
	pullBytes = 256 << 10
	// pullWait is how long a pull waits for a record.
	pullWait = 10 * time.Second
	// maxSubscriptions bounds those that a source remembers. Only the newest is normally in use.
	maxSubscriptions = 4
)

// subscription is the position of one run of pulls. Only the pull whose turn it is uses position
// and answered.
type subscription struct {
	id       uint64
	position uint64
	answered time.Time

	// Guarded by Source.mu.
	seq   uint64                   // whose turn it is
	turns map[uint64]chan struct{} // of the pulls that wait, by seq
}

// await returns a request's subscription, and a channel that is closed when it is its turn.
func (s *Source) await(req *request) (*subscription, chan struct{}, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := slices.IndexFunc(s.subscriptions, func(sub *subscription) bool { return sub.id == req.subscription })
	if at < 0 {
		s.subscriptions = s.subscriptions[max(0, len(s.subscriptions)+1-maxSubscriptions):]
		at = len(s.subscriptions)
		s.subscriptions = append(s.subscriptions, &subscription{id: req.subscription, position: req.position, turns: map[uint64]chan struct{}{}})
	}
	sub := s.subscriptions[at]
	if req.seq < sub.seq || req.seq-sub.seq > pullWindow || sub.turns[req.seq] != nil {
		return nil, nil, cfs.Errorf("", cfs.Unavailable, "pull %d is out of order", req.seq)
	}
	turn := make(chan struct{})
	if sub.turns[req.seq] = turn; req.seq == sub.seq {
		close(turn)
	}
	return sub, turn, nil
}

// pass ends the turn of a pull.
func (s *Source) pass(sub *subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(sub.turns, sub.seq)
	if sub.seq++; sub.turns[sub.seq] != nil {
		close(sub.turns[sub.seq])
	}
}

func (s *Source) pull(ctx context.Context, req *request, resp *response) error {
	sub, turn, err := s.await(req)
	if err != nil {
		return err
	}
	deadline := time.Now().Add(pullWait)
	timer := time.NewTimer(2 * pullWait)
	defer timer.Stop()
	select {
	case <-turn:
	case <-timer.C:
		return cfs.Errorf("", cfs.Unavailable, "the pull before %d has not arrived", req.seq)
	case <-ctx.Done():
		return canceled(ctx)
	}
	defer s.pass(sub)
	if pause := pullSpacing - time.Since(sub.answered); pause > 0 {
		if ctxtime.Sleep(ctx, pause) != nil {
			return canceled(ctx)
		}
	}
	for timer.Reset(time.Until(deadline)); ; {
		changed := s.State.Changed()
		if err := s.nextRecords(sub, req.stream, resp); err != nil || resp.gap || len(resp.records) > 0 {
			if !resp.more {
				sub.answered = time.Now()
			}
			return err
		}
		select {
		case <-changed:
		case <-timer.C:
			return nil
		case <-ctx.Done():
			return canceled(ctx)
		}
	}
}

func (s *Source) nextRecords(sub *subscription, stream uint64, resp *response) error {
	return s.view(func(r fsm.Replica) error {
		switch first, next, ok := r.Positions(stream); {
		case !ok || sub.position < first:
			resp.gap = true
		case sub.position > next:
			return errBehind()
		case sub.position < next:
			resp.records, sub.position = r.Records(sub.position, pullBytes)
			resp.more = sub.position < next
		}
		return nil
	})
}
