package raftmeta

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxKinds bounds the kinds of operations, and those of queries, that are counted apart.
	maxKinds = 64
	// maxHotDirs bounds the directories that one answer names.
	maxHotDirs = 32
)

// activity counts what a node has answered since it started.
type activity struct {
	began   time.Time
	ops     [maxKinds]top.Hist // by cfs.OpKind
	queries [maxKinds]top.Hist // by cfs.QueryKind
	dirs    top.Dirs
}

// command counts the operations of a command that came at a time and has been answered.
func (a *activity) command(c *cfs.Command, came time.Time) {
	now := time.Now()
	took, at := now.Sub(came), now.Sub(a.began)
	for i := range c.Ops {
		op := &c.Ops[i]
		if int(op.Kind) < maxKinds {
			a.ops[op.Kind].Observe(took)
		}
		if op.Dir != 0 {
			a.dirs.Touch(uint64(op.Dir), at)
		}
		if op.NewDir != 0 && op.NewDir != op.Dir {
			a.dirs.Touch(uint64(op.NewDir), at)
		}
	}
}

// query counts a query that came at a time and has been answered. One that may wait for
// something to happen says nothing of the server.
func (a *activity) query(q *cfs.Query, came time.Time) {
	if q.WaitMS > 0 {
		return
	}
	now := time.Now()
	if int(q.Kind) < maxKinds {
		a.queries[q.Kind].Observe(now.Sub(came))
	}
	if q.Dir != 0 {
		a.dirs.Touch(uint64(q.Dir), now.Sub(a.began))
	}
}

// Top is what this node has done since it started: operations and queries that it answered,
// the stages of commits, and the directories that they were in.
func (n *Node) Top() *wirepb.TopReply {
	a := &n.activity
	r := &wirepb.TopReply{NodeId: uint32(n.cfg.NodeID), Leader: n.lead.Load().mine, UptimeMs: uint64(time.Since(a.began).Milliseconds())}
	for k := range a.ops {
		r.Ops = appendStats(r.Ops, cfs.OpKind(k).String(), a.ops[k].Read())
	}
	for k := range a.queries {
		r.Ops = appendStats(r.Ops, cfs.QueryKind(k).String(), a.queries[k].Read())
	}
	for _, d := range a.dirs.Hottest(maxHotDirs, time.Since(a.began)) {
		r.Dirs = append(r.Dirs, &wirepb.HotDir{Ino: d.Ino, Ops: d.Ops})
	}
	for _, name := range stageNames {
		r.Stages = appendStats(r.Stages, name, n.metrics.stages[name].fine.Read())
	}
	return r
}

// appendStats adds what was counted, unless that is nothing.
func appendStats(to []*wirepb.OpStats, name string, f top.Figures) []*wirepb.OpStats {
	if f.Count == 0 {
		return to
	}
	return append(to, &wirepb.OpStats{Name: name, Count: f.Count, TotalNs: f.TotalNS, Buckets: f.Buckets, Fine: f.Fine})
}
