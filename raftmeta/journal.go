package raftmeta

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

const (
	// maxJournalWait bounds how long a reader of the journal waits for a change.
	maxJournalWait = 30 * time.Second
	// maxJournalWaits bounds the readers that wait at one time; others are answered at once.
	maxJournalWaits = 64
)

// answer answers a query as its kind wants it.
func (n *Node) answer(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	switch q.Kind {
	case cfs.QueryJournal:
		return n.journal(ctx, q)
	case cfs.QuerySessions:
		return n.sessions(ctx, q)
	case cfs.QueryLock:
		if ls := n.leading.Load(); ls != nil {
			if err := ls.sessions.breakLocks(ctx, q.Session, q.Ino, q.Lock); err != nil {
				return nil, err
			}
		}
	}
	return n.query(ctx, q)
}

// journal answers a QueryJournal: every answer is linearizable, the one after a wait too. It
// waits while this node leads.
func (n *Node) journal(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	wait := min(time.Duration(q.WaitMS)*time.Millisecond, maxJournalWait)
	if n.journalWaiters.Add(1) > maxJournalWaits {
		wait = 0
	}
	defer n.journalWaiters.Add(-1)
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for {
		applied := n.entriesApplied.Next()
		a, err := n.query(ctx, q)
		if err != nil {
			return nil, err
		}
		if a.Kind == cfs.Stale {
			return nil, cfs.Errorf("", cfs.Stale, "the requested changes were dropped: the journal starts at index %d", a.Next.Off)
		}
		if a.Kind != cfs.KindOK || len(a.Changes) > 0 || wait == 0 {
			return a, nil
		}
		ls := n.leading.Load()
		if ls == nil {
			return nil, n.notLeader("journal")
		}
		select {
		case <-applied:
		case <-timer.C:
			return a, nil
		case <-ls.ended:
			return nil, n.notLeader("journal")
		case <-ctx.Done():
			return nil, cfs.E("journal", control.ContextKind(ctx), ctx.Err())
		case <-n.done:
			return nil, n.unavailable("journal")
		}
	}
}

func (n *Node) addConsumer(ctx context.Context, name string) (string, error) {
	const op = "journal add"
	if name == "" || len(name) > cfs.MaxName {
		return "", cfs.Errorf("", cfs.Invalid, "the consumer name has %d bytes, want 1 to %d", len(name), cfs.MaxName)
	}
	find := func() (*cfs.Consumer, error) {
		a, err := n.query(ctx, &cfs.Query{Kind: cfs.QueryConsumers})
		if err != nil {
			return nil, err
		}
		for i := range a.Consumers {
			if a.Consumers[i].Name == name {
				return &a.Consumers[i], nil
			}
		}
		return nil, nil
	}
	if c, err := find(); err != nil || c != nil {
		switch {
		case err != nil:
		case c.Lost:
			err = cfs.Errorf("", cfs.Exists, "consumer %q already exists and has lost changes: remove it first", name)
		default:
			err = cfs.Errorf("", cfs.Exists, "consumer %q already exists, at index %d", name, c.Index)
		}
		return "", err
	}
	if err := control.CommitAs(ctx, n.raftLog, op, cfs.Op{Kind: cfs.OpSetConsumer, Name: name}); err != nil {
		return "", err
	}
	c, err := find()
	if err != nil {
		return "", err
	}
	if c == nil {
		return "", cfs.Errorf("", cfs.NotFound, "consumer %q was removed while it was being added", name)
	}
	return fmt.Sprintf("added consumer %q at index %d", name, c.Index), nil
}

// journalMetrics tell of the journal whoever scrapes the leader. They are read from the state
// when they are asked for, so that nothing old remains where a leader was.
type journalMetrics struct {
	node                                atomic.Pointer[Node]
	entries, bytes, behind, behindBytes *prometheus.Desc
	lost                                *prometheus.Desc
}

func newJournalMetrics() *journalMetrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("claudefs_raft_journal_"+name, help, labels, nil)
	}
	return &journalMetrics{
		entries:     desc("entries", "Changes in the journal. Leader only."),
		bytes:       desc("bytes", "Size of the journal in bytes. Leader only."),
		behind:      desc("consumer_behind", "Changes that a journal consumer has not acknowledged. Leader only.", "consumer"),
		behindBytes: desc("consumer_behind_bytes", "Bytes of changes that a journal consumer has not acknowledged. Leader only.", "consumer"),
		lost:        desc("consumer_lost", "1 if the journal dropped changes that a consumer needed. Leader only.", "consumer"),
	}
}

// Describe tells the registry what there may be.
func (m *journalMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.entries, m.bytes, m.behind, m.behindBytes, m.lost} {
		ch <- d
	}
}

// Collect reads the figures, on the leader.
func (m *journalMetrics) Collect(ch chan<- prometheus.Metric) {
	n := m.node.Load()
	if n == nil || n.leading.Load() == nil {
		return
	}
	var j fsm.Journal
	err := n.state.view(func(v kv.View) (err error) {
		j, err = fsm.ReadJournal(v)
		return err
	})
	if err != nil {
		ch <- prometheus.NewInvalidMetric(m.entries, err)
		return
	}
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	gauge(m.entries, float64(j.Entries))
	gauge(m.bytes, float64(j.Bytes))
	for _, c := range j.Consumers {
		gauge(m.behind, float64(c.Behind), c.Name)
		gauge(m.behindBytes, float64(c.BehindBytes), c.Name)
		lost := 0.0
		if c.Lost {
			lost = 1
		}
		gauge(m.lost, lost, c.Name)
	}
}
