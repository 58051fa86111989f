package client

import (
	"sync"
	"time"

	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// minActivitySpan keeps early heartbeats from carrying reports.
const minActivitySpan = session.HeartbeatEvery * 3 / 4

// activity reports the counts of the front ends to the leader, for "cfs admin top --by".
type activity struct {
	users top.Users
	jobs  top.Jobs

	mu    sync.Mutex
	since time.Time // the start of the next report; zero if no front end counts
}

// Users returns the counters in which a front end records what each user does. The client's rates
// are unknown to the cluster until the first call.
func (s *Stats) Users() *top.Users {
	a := &s.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.since.IsZero() {
		a.since = time.Now()
	}
	return &a.users
}

// Jobs returns the counters in which a mount records what each job does.
func (s *Stats) Jobs() *top.Jobs { return &s.activity.jobs }

// report returns the activity since the last report, or nil if none is due.
func (a *activity) report() *wirepb.Activity {
	a.mu.Lock()
	defer a.mu.Unlock()
	span := time.Since(a.since)
	if a.since.IsZero() || span < minActivitySpan {
		return nil
	}
	a.since = a.since.Add(span)
	r := &wirepb.Activity{SpanMs: uint64(span.Milliseconds())}
	a.users.Drain(func(uid uint32, ops, read, written uint64) {
		r.Users = append(r.Users, &wirepb.UserActivity{Uid: uid, Ops: ops, ReadBytes: read, WrittenBytes: written})
	})
	for _, j := range a.jobs.Drain() {
		r.Jobs = append(r.Jobs, &wirepb.JobActivity{
			Name: []byte(j.Name), Uid: j.UID, Ops: j.Ops, ReadBytes: j.ReadBytes, WrittenBytes: j.WrittenBytes, WaitNs: j.WaitNS,
		})
	}
	return r
}
