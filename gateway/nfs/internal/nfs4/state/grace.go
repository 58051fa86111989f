package state

import (
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

// Record names a client that may reclaim its state after a restart of the server.
type Record struct {
	Owner OwnerID
	// Denies is set if the client has used a share reservation that denies access to others.
	Denies bool
}

// RecordsVersion returns a number that rises whenever the result of Records changes.
func (t *Table) RecordsVersion() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.recordsVersion
}

// Records returns the records for the table after a restart.
func (t *Table) Records() (records []Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.reclaimers {
		records = append(records, r)
	}
	for owner, c := range t.confirmed {
		if _, listed := t.reclaimers[owner]; c.record != nil && !listed {
			records = append(records, *c.record)
		}
	}
	return records
}

// ReclaimComplete notes that a client has no more state to reclaim. The grace period ends when all
// recorded clients have said so.
func (t *Table) ReclaimComplete(c *Client) nfsstat.Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.reclaimComplete {
		return nfsstat.ErrCompleteAlready
	}
	c.reclaimComplete = true
	if _, ok := t.reclaimers[c.owner]; ok {
		delete(t.reclaimers, c.owner)
		t.recordsVersion++
	}
	return nfsstat.OK
}

// checkClaim reports whether a client may reclaim state, or acquire new state.
func (t *Table) checkClaim(c *Client, reclaim bool) nfsstat.Status {
	_, recorded := t.reclaimers[c.owner]
	switch {
	case reclaim && (!recorded || c.reclaimComplete):
		return nfsstat.ErrNoGrace
	case !reclaim && !c.reclaimComplete:
		return nfsstat.ErrGrace
	}
	return nfsstat.OK
}

// checkGrace delays new access that could conflict with an open that is yet to be reclaimed. That
// takes a deny mode on one side or the other. Locks need no such care, because the cluster keeps
// them across a restart.
func (t *Table) checkGrace(deny proto.Share) nfsstat.Status {
	for _, r := range t.reclaimers {
		if deny != 0 || r.Denies {
			return nfsstat.ErrGrace
		}
	}
	return nfsstat.OK
}

// AdmitOpen checks that a client may open a file now, and adds it to the records. The server stores
// them before it calls Open.
func (t *Table) AdmitOpen(c *Client, deny proto.Share, reclaim bool) nfsstat.Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	st := t.checkClaim(c, reclaim)
	if st == nfsstat.OK && !reclaim {
		st = t.checkGrace(deny)
	}
	if st == nfsstat.OK {
		st = t.checkRoom(c)
	}
	if st == nfsstat.OK && (c.record == nil || deny != 0 && !c.record.Denies) {
		c.record = &Record{Owner: c.owner, Denies: deny != 0}
		t.recordsVersion++
	}
	return st
}
