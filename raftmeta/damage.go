package raftmeta

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// An error of Open or Rebuild wraps one of these if the other voters can repair the replica.
var (
	// ErrStateDamaged calls for Rebuild.
	ErrStateDamaged = errors.New("the metadata store is damaged")
	// ErrLogDamaged means that the replica may have forgotten a vote or an entry that it
	// acknowledged. It must leave the voters and join again.
	ErrLogDamaged = errors.New("the Raft log is damaged")
)

// maxLogHold is how long a damaged replica keeps its whole log for a rebuild that may never end.
const maxLogHold = time.Hour

// markedError adds a sentinel to an error without changing its text.
type markedError struct {
	error
	mark error
}

// Unwrap returns both.
func (e markedError) Unwrap() []error { return []error{e.error, e.mark} }

func markCorrupt(err, mark error) error {
	if cfs.KindOf(err) != cfs.Corrupt {
		return err
	}
	return markedError{err, mark}
}

// damage records that the state store has failed a read.
type damage struct {
	first atomic.Pointer[damageReport]
	hit   atomic.Bool // a read has failed since the last attempt to hand over the leadership
}

type damageReport struct {
	err error
	at  time.Time
}

// holdsLog reports whether the log must not be truncated. It has to continue the rebuilt state.
func (d *damage) holdsLog() bool {
	r := d.first.Load()
	return r != nil && time.Since(r.at) < maxLogHold
}

func (n *Node) noteDamage(err error) {
	if n.damage.first.CompareAndSwap(nil, &damageReport{markedError{err, ErrStateDamaged}, time.Now()}) {
		n.log.Error("metadata store is corrupt", "err", err)
	}
	n.damage.hit.Store(true)
}

// Damage returns the first failed read of the state store, or nil. A damaged replica hands its
// leadership over, and goes on voting as long as it can apply the log.
func (n *Node) Damage() error {
	if r := n.damage.first.Load(); r != nil {
		return r.err
	}
	return nil
}
