package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
	"github.com/claudefs/claudefs/client/internal/dirty"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Pending describes what the death of the process would lose of an inode.
type Pending uint8

// The bits of Pending. Recorders store them, so their values must not change.
const (
	// PendingChange is set for any uncommitted change or write-back error.
	PendingChange Pending = 1 << iota
	// PendingData is set if the change affects the file's content.
	PendingData
	// PendingUnsynced is set with PendingData if no byte of the file has been synced.
	PendingUnsynced
	// PendingOrdered is set if later changes of names must not be durable without this change.
	PendingOrdered
	// PendingErrorOnly is set if the inode has no change, but an error that a handle may still have to
	// report. Its loss is in the ledger already.
	PendingErrorOnly
	// PendingSetter is never combined with other flags. Its record only identifies a writer that
	// changed attributes.
	PendingSetter
)

// Recorder keeps track of a client's uncommitted changes and locks, in memory that outlives the
// process. The client records a change before the call that makes it returns. It holds its own
// mutexes meanwhile, so the methods must neither block nor call the client.
type Recorder interface {
	// AddPending returns the ID of a new record, or 0 if there is no room. The client then commits
	// the change before it returns. An inode can have several records.
	AddPending(i cfs.Ino, p Pending) uint32
	// SetPending replaces the bits of a record. If p is 0, it removes the record.
	SetPending(id uint32, p Pending)
	// SetLocks replaces the locks of an owner. They never exceed what the cluster has granted.
	SetLocks(i cfs.Ino, kind cfs.LockKind, owner uint64, held []cfs.Lock)
	// SetSession is called about twice a second while the session is known to be alive.
	SetSession(id cfs.SessionID, now time.Time)
}

// writerRecorder is a Recorder that also keeps who has made the changes.
type writerRecorder interface {
	// AddPendingBy is AddPending with a writer. If p is 0 or PendingSetter, the record only names a
	// writer of the inode.
	AddPendingBy(i cfs.Ino, p Pending, w loss.Writer) uint32
}

// commandRecorder is a Recorder that also keeps which command commits a change. If the process dies
// before the reply, its successor can ask the cluster whether the command has taken effect.
type commandRecorder interface {
	// SetCommand sets the command that commits all changes of a record. If seq is 0, there is none.
	SetCommand(id uint32, session cfs.SessionID, seq uint64)
}

// RecordTo passes the current and all later state to r. It may be called once, while no other call
// is in progress.
func (c *Client) RecordTo(r Recorder) {
	c.recording.recorder.Store(&r)
	r.SetSession(c.Session(), time.Now())
	for _, n := range c.inodes.all() {
		n.mu.Lock()
		n.recordLocked(0)
		for i, u := range n.users.all {
			n.users.all[i].record = c.recording.addWriter(n.ino, u.fileUse)
		}
		n.mu.Unlock()
	}
	c.locks.RecordTo(r.SetLocks)
}

// recording connects a client to its Recorder.
type recording struct {
	recorder atomic.Pointer[Recorder] // nil if there is none
	// recovery is sent with heartbeats while announcing is set.
	recovery   atomic.Pointer[wirepb.MountRecovery]
	announcing timedFlag
}

// heartbeat is called before a heartbeat is sent.
func (r *recording) heartbeat(c *core, req *wirepb.Heartbeat) {
	if rec := r.recorder.Load(); rec != nil && !c.leases.State().IsLate(c.leases.Now()) {
		(*rec).SetSession(c.sessions.Current().ID, time.Now())
	}
	if r.announcing.isSet() {
		req.MountRecovery = r.recovery.Load()
	}
}

// announceFor outlasts an election, so that a leader receives the report of a recovery.
const announceFor = 10 * time.Second

// ReportRecovery adds an event to the cluster's history: the process that this client replaces has
// lost changes to so many inodes, and locks on so many. If both are 0, its losses are unknown.
func (c *Client) ReportRecovery(lostInodes, lostLocks int) {
	c.recording.recovery.Store(&wirepb.MountRecovery{LostInodes: uint32(lostInodes), LostLocks: uint32(lostLocks)})
	c.recording.announcing.set(announceFor)
	c.leases.HeartbeatNow()
}

// Path returns a path of an inode in the cluster, for a message. If the path does not start with a
// slash, an inode number replaces its unknown start.
func (c *Client) Path(ctx context.Context, i cfs.Ino) string {
	if i == cfs.RootIno {
		return "/"
	}
	return c.salvage.path(ctx, i)
}

// inodeRecord is an inode's record in the Recorder. inode.mu guards it.
type inodeRecord struct {
	id      uint32
	pending Pending
	// unsynced is set from when the file is created or empty until it is synced.
	unsynced bool
	// sent is set while the record names a command, which commits the changes up to sentUpTo.
	sent     bool
	sentUpTo dirty.Mark
}

// recordLocked brings the inode's record up to date, including a change that is about to be made.
// It returns false if the Recorder has no room.
func (n *inode) recordLocked(next Pending) bool {
	rec := n.c.recording.recorder.Load()
	if rec == nil {
		return true
	}
	r, p := &n.record, n.pendingLocked(next)
	if hasLaterChange := next != 0 || n.dirty.Mark() != r.sentUpTo; r.sent && hasLaterChange {
		n.c.recording.setCommand(r.id, 0, 0)
		r.sent = false
	}
	switch {
	case p == r.pending:
	case r.id != 0:
		if (*rec).SetPending(r.id, p); p == 0 {
			r.id = 0
		}
	default:
		if r.id = (*rec).AddPending(n.ino, p); r.id == 0 {
			return false
		}
	}
	r.pending = p
	return true
}

func (n *inode) pendingLocked(p Pending) Pending {
	d, r := &n.dirty, &n.record
	if d.HasAttrs() {
		p |= attrsPending(d.AttrMask())
	}
	if d.HasData() && n.accepted.pending {
		p |= PendingChange | PendingData
	}
	if p&PendingData != 0 || d.HasData() {
		// Other clients may have synced bytes that this one has not seen yet.
		s := n.state.State()
		r.unsynced = r.unsynced || n.attr.Size == 0 && s != coherence.Shared && s != coherence.Ranged
	}
	if p&PendingData != 0 && r.unsynced {
		p |= PendingUnsynced
	}
	if p != 0 && len(n.closes) > 0 {
		p |= PendingOrdered
	}
	if n.errs.count > 0 { // Some handle may not have reported it yet.
		if p == 0 {
			p = PendingErrorOnly
		}
		p |= PendingChange | PendingData
	}
	if n.gone { // Its data is discarded, but its removal may still be lost.
		p |= r.pending &^ PendingErrorOnly
	}
	return p
}

// attrsPending describes a deferred change of attributes.
func attrsPending(mask cfs.SetMask) Pending {
	if mask&cfs.SetSize != 0 {
		return PendingChange | PendingData
	}
	return PendingChange
}

// isRecordedLocked reports whether the inode's record covers its accepted data.
func (n *inode) isRecordedLocked() bool {
	// A record that names a command does not cover a write that has come since.
	isCurrent := n.record.pending&(PendingData|PendingErrorOnly) == PendingData && !n.record.sent
	return isCurrent || n.recordLocked(0)
}

// recordSent records that a commit is about to be sent as a command.
func (w *commit) recordSent(k *cfs.Command) {
	n := w.n
	n.mu.Lock()
	defer n.mu.Unlock()
	// A record with an error also stands for the handles that have yet to report it.
	if all := n.dirty.Mark(); n.record.id != 0 && n.errs.count == 0 && n.dirty.Completes(all) {
		n.c.recording.setCommand(n.record.id, k.Session, k.Seq)
		n.record.sent, n.record.sentUpTo = true, all
	}
}

// batchSent records that the entries of a batch are about to be sent as a command.
func (r *recording) batchSent(b *commitqueue.Batch, k *cfs.Command) {
	if r.recorder.Load() == nil {
		return
	}
	for _, e := range b.Entries {
		switch v := e.Value.(type) {
		case *commit:
			v.recordSent(k)
		case *queuedOp:
			for _, id := range v.records {
				r.setCommand(id, k.Session, k.Seq)
			}
		}
	}
}

// setCommand passes a record's command to the Recorder, unless id is 0.
func (r *recording) setCommand(id uint32, session cfs.SessionID, seq uint64) {
	if rec, ok := (*r.recorder.Load()).(commandRecorder); ok && id != 0 {
		rec.SetCommand(id, session, seq)
	}
}

// TookEffect reports whether a command of a client that had the same certificate and has died is
// known to have succeeded. If it had not arrived yet, it never will.
func (c *Client) TookEffect(ctx context.Context, id cfs.SessionID, seq uint64) bool {
	// The cluster answers a repeated sequence number with the saved reply. Otherwise this empty
	// command takes the number, and has no results.
	var reply wirepb.Reply
	_, err := c.conn.Call(ctx, wire.OpCommand, wire.CommandToPB(&cfs.Command{Session: id, Seq: seq}), &reply)
	if err != nil {
		return false
	}
	saved, err := wire.ReplyFromPB(&reply)
	return err == nil && saved.Kind == cfs.KindOK && len(saved.Results) > 0
}

// setUnsynced records that the file is new, or has been synced.
func (n *inode) setUnsynced(unsynced bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.record.unsynced = unsynced
	n.recordLocked(0)
}

// dropRecord removes the record of an inode that leaves the table.
func (n *inode) dropRecord() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.c.recording.remove(n.record.id)
	n.record.id, n.record.pending = 0, 0
	n.pruneUsersLocked()
}

// addWriter records a use of an inode if it writes. It returns the record, or 0.
func (r *recording) addWriter(i cfs.Ino, use fileUse) uint32 {
	rec := r.recorder.Load()
	if rec == nil || !use.Writes {
		return 0
	}
	var p Pending
	if use.SetsAttrs {
		p = PendingSetter
	}
	if byWriter, ok := (*rec).(writerRecorder); ok {
		return byWriter.AddPendingBy(i, p, use.Writer)
	}
	return 0
}

// remove removes a record, unless id is 0.
func (r *recording) remove(id uint32) {
	if id != 0 {
		(*r.recorder.Load()).SetPending(id, 0)
	}
}

// opRecords are the records of a queued operation: for up to two directories, the inode that it
// creates or removes, and the one that it renames.
type opRecords [4]uint32

// addOp records a queued operation. It returns false if the Recorder has no room. The caller must
// call removeOp in either case.
func (r *recording) addOp(p *queuedOp) bool {
	rec := r.recorder.Load()
	if rec == nil {
		return true
	}
	var inos [len(p.records)]cfs.Ino
	inos[copy(inos[:], p.Inodes)] = p.Renamed
	for k, i := range inos {
		if i == 0 {
			break
		}
		if byWriter, ok := (*rec).(writerRecorder); ok {
			p.records[k] = byWriter.AddPendingBy(i, PendingChange|PendingOrdered, p.by.Writer)
		} else {
			p.records[k] = (*rec).AddPending(i, PendingChange|PendingOrdered)
		}
		if p.records[k] == 0 {
			return false
		}
	}
	return true
}

// removeOp removes the records of an operation that is no longer queued.
func (r *recording) removeOp(p *queuedOp) {
	for _, id := range p.records {
		r.remove(id)
	}
}
