package client

import "time"

// timedError is the time and cause of a lost change.
type timedError struct {
	at  time.Time
	err error
}

// since returns the error, unless the loss was before t.
func (l timedError) since(t time.Time) error {
	if l.at.Before(t) {
		return nil
	}
	return l.err
}

// writeErrors records the write-back errors of an inode. As with Linux's errseq_t, each handle
// keeps the count that it has reported, and so reports an error once. inode.mu guards it.
type writeErrors struct {
	count    uint64
	err      error      // the oldest that no handle has reported, or else the last
	reported bool       // by any handle
	lost     timedError // the last that lost more than locks
	// muted is set if the file is deleted and closed, so that no caller is left to report to.
	muted bool
}

// record adds an error.
func (e *writeErrors) record(err error) {
	if e.err == nil || e.reported {
		e.err = err
	}
	e.count++
	e.reported = false
}

// recordLoss adds an error that has lost an accepted change.
func (e *writeErrors) recordLoss(err error) {
	if !e.muted {
		e.lost = timedError{time.Now(), err}
		e.record(err)
	}
}

// sample returns the count for a new handle, which inherits an unreported error.
func (e *writeErrors) sample() uint64 {
	if !e.reported {
		return 0
	}
	return e.count
}

// take returns the error if the count has passed *seen, and marks it as reported.
func (e *writeErrors) take(seen *uint64) error {
	if *seen == e.count {
		return nil
	}
	*seen, e.reported = e.count, true
	return e.err
}

// peekError returns the error that no handle has reported, unless the file is deleted.
func (n *inode) peekError() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.errs.reported || n.gone {
		return nil
	}
	return n.errs.err
}

// takeError returns the error that no handle has reported, and marks it as reported.
func (n *inode) takeError() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	seen := n.errs.sample()
	return n.errs.take(&seen)
}
