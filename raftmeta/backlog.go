package raftmeta

import (
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

const (
	// applyPatience is how long the loop waits for newly committed entries to be applied. Most take
	// microseconds, and would otherwise be answered only after the next sync of the log.
	applyPatience = 2 * time.Millisecond
	// lagTicks is how long a follower may have a backlog before it stops taking entries.
	lagTicks = 5
)

// backlog holds the entries that are committed and durable, but not applied. The loop hands them to
// the apply thread in runs of bounded work.
type backlog struct {
	entries []*pb.Entry
	since   time.Time // when it was last empty
	// run has the entries after the applied index that the thread has been given, or is nil.
	run *run
	// delayed are the leader's appends that wait for the backlog to drain.
	delayed []*pb.Message
}

// apply adds committed entries to the backlog, and applies as much of it as is quick.
func (l *loop) apply(committed []*pb.Entry) error {
	b, now := &l.backlog, time.Now()
	for _, e := range committed {
		if p := l.proposalOf(e); p != nil {
			p.committed = now
		}
	}
	if len(b.entries) == 0 {
		// Clipping keeps a later append from overwriting Raft's log.
		b.entries, b.since = slices.Clip(committed), now
	} else {
		b.entries = append(b.entries, committed...)
	}
	// After Advance, Raft takes the entries for applied. It must not campaign, or accept another
	// change of the membership, before the last one has really taken effect.
	if slices.ContainsFunc(committed, changesMembership) {
		return l.applyAll()
	}
	for len(b.entries) > 0 && l.thread.waitUntil(b.since.Add(applyPatience)) {
		if err := l.advanceRun(); err != nil {
			return err
		}
	}
	return nil
}

// applyAll empties the backlog, however long that takes.
func (l *loop) applyAll() error {
	for len(l.backlog.entries) > 0 {
		l.thread.wait()
		if err := l.advanceRun(); err != nil {
			return err
		}
	}
	return nil
}

// advanceRun takes the next step towards applying the backlog. The thread must be idle.
func (l *loop) advanceRun() error {
	b := &l.backlog
	switch r := b.run; {
	case r == nil && changesMembership(b.entries[0]):
		b.run = l.newRun(b.entries[:1])
		l.execute(b.run) // It calls Raft, which only the loop may do.
	case r == nil:
		l.stage(b.entries)
	case !r.prefixOf(b.entries):
		l.discardRun()
	case !r.stored && r.rows > inlineStoreRows:
		l.thread.submit(func() { l.store(r) })
	case !r.stored:
		l.store(r)
	default:
		b.run, b.entries = nil, b.entries[len(r.entries):]
		return l.finish(r)
	}
	return nil
}

// stage starts a run on the thread, if the entries are the next to be applied. A leader stages
// entries while it syncs them, before they are committed. Nothing can observe a run until it is
// stored, and it is discarded if Raft commits anything else.
func (l *loop) stage(entries []*pb.Entry) {
	entries = entries[:min(len(entries), maxRunEntries)]
	if i := slices.IndexFunc(entries, changesMembership); i >= 0 {
		entries = entries[:i]
	}
	if l.backlog.run != nil || len(entries) == 0 || entries[0].GetIndex() != l.applied+1 {
		return
	}
	r := l.newRun(entries)
	l.backlog.run = r
	l.thread.submit(func() { l.execute(r) })
}

// discardRun waits for the thread, and drops its run.
func (l *loop) discardRun() {
	l.thread.wait()
	if r := l.backlog.run; r != nil && !r.stored {
		_ = r.batch.Close() // Closing an uncommitted batch loses nothing.
	}
	l.backlog.run = nil
}

// lagging reports whether this node follows, and applies entries more slowly than it gets them. It
// then must not become the leader, which could serve nobody until it had caught up.
func (l *loop) lagging() bool {
	return !l.mine && len(l.backlog.entries) > 0 && time.Since(l.backlog.since) > lagTicks*l.n.cfg.TickInterval
}

// withhold keeps a message from a lagging follower's Raft, and reports whether it did. Delaying the
// appends bounds the backlog, because the leader limits its unacknowledged messages.
func (l *loop) withhold(m *pb.Message) bool {
	b := &l.backlog
	switch {
	case m.GetType() == pb.MsgTimeoutNow:
		return l.lagging()
	case m.GetType() != pb.MsgApp || len(b.delayed) == 0 && !l.lagging():
		return false
	case len(b.delayed) < maxInflightMsgs:
		b.delayed = append(b.delayed, m)
	default:
		l.n.metrics.dropped.Inc()
	}
	return true
}

// resumeAppends gives Raft the delayed messages once the follower has caught up.
func (l *loop) resumeAppends() {
	if delayed := l.backlog.delayed; len(delayed) > 0 && !l.lagging() {
		l.backlog.delayed = nil
		for _, m := range delayed {
			l.step(m)
		}
	}
}
