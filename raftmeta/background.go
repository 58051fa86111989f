package raftmeta

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// pageOverhead is the time that the transport spends on a page of a scan, outside the handler.
	pageOverhead = 200 * time.Microsecond
	// maxPageCost is the most that is charged for a page, so that a stall does not stop all scans.
	maxPageCost = 250 * time.Millisecond
)

// isBackground reports whether a query is part of the servers' background work. No confined client
// may send one of these kinds.
func isBackground(q *cfs.Query) bool {
	switch q.Kind {
	case cfs.QueryWindows, cfs.QueryRelocations:
		return true
	case cfs.QueryFates, cfs.QueryStripes:
		return q.Scan.Kind.Valid()
	}
	return q.Kind == cfs.QueryFeed && q.Subscription.ID != 0
}

// backgroundQuery answers such a query, which arrived at came, and charges a scan to the budget.
func (n *Node) backgroundQuery(ctx context.Context, q *cfs.Query, p *wire.Peer, came time.Time) (*wirepb.Answer, error) {
	decoding := time.Since(came)
	if err := n.confirm(ctx, "query"); err != nil {
		return nil, err
	}
	ls, began := n.leading.Load(), time.Now()
	if ls == nil {
		return nil, n.notLeader("query")
	}
	n.metrics.reads.Inc()
	var node cfs.NodeID
	if p != nil {
		node = p.NodeID
	}
	var a *cfs.Answer
	var err error
	if q.Kind == cfs.QueryFeed {
		a, err = ls.feed.Read(ctx, node, q)
	} else {
		a, err = n.look(q)
	}
	if err != nil {
		return nil, n.queryError(err)
	}
	if q.Kind == cfs.QueryWindows {
		ls.ledger.noteScan(q, a)
	}
	reply := wire.AnswerToPB(a)
	if q.Scan.Kind.Valid() {
		pause := ls.scans.Charge(node, q.Scan, min(decoding+time.Since(began)+pageOverhead, maxPageCost), time.Now())
		reply.PauseUs = uint64(max(1, pause.Microseconds()))
	}
	return reply, nil
}
