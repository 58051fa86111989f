package client

import (
	"cmp"
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/notify"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// lastReportWithin bounds how long a client that ends waits for the delivery of its report.
const lastReportWithin = 2 * time.Second

// reportedLoss is a lost change to a path.
type reportedLoss struct {
	path        string
	cause       error
	recoveryDir string // empty if no data was saved
}

// lossReport tells the leader of lost changes, for its events and the status.
type lossReport struct {
	send func() // asks for a heartbeat

	mu         sync.Mutex
	loss       *wirepb.Loss // nil if there has been none; never changed in place
	at         time.Time    // of the last addition
	onDelivery notify.Notifier
}

// add extends a report that the leader has yet to accept, or starts the next.
func (r *lossReport) add(changes []reportedLoss) {
	if len(changes) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	l := &wirepb.Loss{Cause: loss.Text(changes[0].cause.Error())}
	if r.loss != nil && !r.loss.Repeated {
		l = proto.CloneOf(r.loss)
	}
	seen := map[string]bool{}
	for _, lost := range changes {
		if !seen[lost.path] {
			if seen[lost.path], l.Files = true, l.Files+1; len(l.Paths) < loss.MaxPaths {
				l.Paths = append(l.Paths, loss.Text(lost.path))
			}
		}
		l.RecoveryDir = loss.Text(cmp.Or(lost.recoveryDir, string(l.RecoveryDir)))
	}
	l.Number = r.loss.GetNumber() + 1
	r.loss, r.at = l, time.Now()
	r.send()
}

// next returns the report for a heartbeat, or nil. A new epoch may come from a new leader, which
// needs the last one again.
func (r *lossReport) next(newEpoch bool) *wirepb.Loss {
	r.mu.Lock()
	defer r.mu.Unlock()
	age := time.Since(r.at)
	if r.loss == nil || r.loss.Repeated && (!newEpoch || age > loss.Memory) {
		return nil
	}
	l := proto.CloneOf(r.loss)
	l.AgeMs = uint64(age.Milliseconds())
	return l
}

// delivered records that the leader has accepted a result of next.
func (r *lossReport) delivered(l *wirepb.Loss) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if l != nil && l.Number == r.loss.Number {
		r.loss = proto.CloneOf(l)
		r.loss.Repeated = true
		r.onDelivery.Notify()
	}
}

// await waits a little for the delivery of the report, if there is one.
func (r *lossReport) await(ctx context.Context) {
	delivered := r.onDelivery.Next()
	if r.next(false) == nil {
		return
	}
	select {
	case <-delivered:
	case <-ctx.Done():
	case <-time.After(lastReportWithin):
	}
}
