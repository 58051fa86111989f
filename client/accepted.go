package client

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/dirty"
	"github.com/claudefs/claudefs/internal/loss"
)

// acceptance tracks which of an inode's dirty state a program has seen succeed. The rest belongs to
// writes that wait for their commit or have failed, so dropping it is no loss. inode.mu guards it.
type acceptance struct {
	upTo dirty.Mark
	// pending is set until everything up to upTo is done. It is cleared only after a failure has been
	// handled, so during that it still describes the state before.
	pending bool
	// content is set if a loss would affect the content, and not just attributes. It may be set late,
	// when the data is dropped.
	content bool
	// refused is set if the failure that is being handled has dropped data that was not accepted.
	refused bool
}

// accept covers all changes so far.
func (a *acceptance) accept(d *dirty.File) { a.upTo, a.pending = d.Mark(), !d.IsEmpty() }

// update is called after dirty state has left.
func (a *acceptance) update(d *dirty.File) {
	a.pending = a.pending && !d.IsDone(a.upTo)
	a.content = a.content && !d.IsEmpty()
	a.refused = false
}

// acceptWrite reports whether a write may return before its commit. It may not if its data is gone
// already, or if a successor would not learn of its loss.
func (n *inode) acceptWrite(at *spot) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.errs.count != at.errors {
		return false
	}
	// The record follows from the acceptance, so that comes first, and is undone if the log is full.
	before := n.accepted
	n.accepted.accept(&n.dirty)
	if !n.isRecordedLocked() {
		n.accepted = before
		return false
	}
	return true
}

// errorDuring returns the write-back error since a write's first byte, or nil. The handle's own
// count would not do, because another thread's write may use the error up.
func (n *inode) errorDuring(at *spot) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !at.begun || n.errs.count == at.errors {
		return nil
	}
	return n.errs.err
}

// salvageLocked handles a chunk that will never be committed. loseLocked follows.
func (n *inode) salvageLocked(k *dirty.Chunk, cause error) {
	if !n.accepted.pending {
		n.accepted.refused = true
		return
	}
	n.accepted.content = true
	if n.isMissedLocked(cause) {
		n.dropLocked(loss.Data, k.Data(), k.Off(), cause)
	}
}

// loseLocked handles the failure of dirty state, after salvageLocked has had its chunks.
func (n *inode) loseLocked(err error) {
	n.errs.recordLoss(err)
	wasAccepted := n.accepted.pending || !n.accepted.refused
	if wasAccepted && n.isMissedLocked(err) {
		kind := loss.Names
		if n.accepted.content {
			kind = loss.Data
		}
		// The ledger comes before the barriers, so that a later change meets either the one or the other.
		n.dropLocked(kind, nil, 0, err)
	}
	// No program relies on such data, so the changes of names that wait behind it may go on.
	if !wasAccepted || n.c.meansDeleted(err) || n.isDiscardedLocked() {
		err = nil
	}
	n.releaseClosesLocked(err)
}

// isMissedLocked reports whether a program may still need the changes that an error has dropped.
func (n *inode) isMissedLocked(err error) bool {
	// Nothing needs the data of a deleted file, unless a program still has it open.
	isUnwanted := n.isDiscardedLocked() && !n.orphan.Load()
	return !n.c.meansDeleted(err) && !isUnwanted
}

// dropLocked is the one place where accepted changes of a file are given up. It records the loss,
// and saves the data, of which there may be none, in a recovery file.
func (n *inode) dropLocked(kind loss.Kind, data []byte, off uint64, cause error) {
	volume, _ := n.volumeLocked(0)
	in := loss.Incident{Kind: kind, Inodes: []cfs.Ino{n.ino}, Writers: n.users.writers(), Volumes: []cfs.VolumeID{volume}, Cause: cause}
	if kind == loss.Data {
		in.Closed = len(n.closes) > 0
	} else if setters := n.users.attrSetters(); len(setters) > 0 {
		in.Writers = setters // Those who only have the file open have lost nothing.
	}
	// The failed create of a directory gets here too, although it has no changes of its own. An
	// incident without writers would stop every process on the machine.
	hasUnknownWriter := n.writers > 0 || len(n.closes) > 0 || len(data) > 0
	if len(in.Writers) > 0 || hasUnknownWriter {
		n.c.ledger.Record(in)
	}
	// A failed create is listed by its name.
	if len(data) > 0 || !n.queued.neverCreated {
		n.c.salvage.add(n.ino, off, data, cause)
	}
}

// SaveRefused gives up Deferred data that Write has not taken, or that the front end could not pass
// on. The application has seen it succeed, so that is a loss, which the file's handles report.
func (c *Client) SaveRefused(i cfs.Ino, data []byte, off uint64, cause error) {
	n := c.open(i)
	defer c.release(n)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.errs.lost = timedError{time.Now(), cause}
	n.errs.record(cause)
	n.recordLocked(0)
	n.dropLocked(loss.Data, data, off, cause)
}
