package dirty

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
)

// Conditions are what Begin needs to know of the file's client.
type Conditions struct {
	// Attr is the file's inode without the changes in its File.
	Attr    cfs.Attr
	Session Session // the client's current one
	// Lease is the session that holds the file's exclusive lease, or 0.
	Lease cfs.SessionID
	// Returning is set if that lease is to be returned, after the chunks up to ReturnAfter.
	Returning   bool
	ReturnAfter Mark
	// ReturnWaitsForData is set if the client must send a query before it returns the lease, and that
	// query may wait for this file's data.
	ReturnWaitsForData bool
	// Shared is set if other clients write the file too.
	Shared bool

	StripeBytes int
	// MaxExtents and MaxInlineBytes bound a commit of several chunks.
	MaxExtents, MaxInlineBytes int
}

// Commit is one command that commits changes of a file.
type Commit struct {
	session Session
	chunks  []*Chunk
	mode    Mode // of the first chunk

	// Its operations, in this order. The write of the chunks comes second.
	empties      bool // the deferred truncation
	hasAttrs     bool // the sent attribute changes
	returnsLease bool // the return of the exclusive lease

	leased  bool // it is valid only under the exclusive lease
	borrows bool // it names stripes that belong to another file
	split   bool // it is being sent in parts
}

// Session returns the session in which the commit must be sent.
func (c *Commit) Session() Session { return c.session }

// Chunks returns its chunks. The caller must not change the slice, or use it after Finish.
func (c *Commit) Chunks() []*Chunk { return c.chunks }

// IsLeased reports whether the commit is made under the exclusive lease.
func (c *Commit) IsLeased() bool { return c.leased }

// HasChanges reports whether it does more than return the lease.
func (c *Commit) HasChanges() bool { return len(c.chunks) > 0 || c.hasAttrs || c.empties }

// ReturnsLease reports whether its last operation returns the exclusive lease.
func (c *Commit) ReturnsLease() bool { return c.returnsLease }

// KeepLease records that the caller has removed that operation. The next commit will have it.
func (c *Commit) KeepLease() { c.returnsLease = false }

// MayExpire reports whether the commit may be withdrawn if one of its requests is abandoned.
func (c *Commit) MayExpire() bool {
	// Attribute changes were acknowledged. Under the exclusive lease nothing needs to expire, because
	// other clients must recall that before they can write anything newer.
	return !c.hasAttrs && !c.empties && !c.leased
}

// Begin fills in the file's next commit, and returns its operations. It returns nil if a commit is
// in progress, or nothing is ready. Otherwise the caller must send them, and call Finish.
func (f *File) Begin(c *Commit, cond *Conditions) (command []cfs.Op) {
	if f.commit != nil {
		// One commit at a time keeps the order, also when one has to be repeated.
		return nil
	}
	a, ino, size := &f.attrs, cond.Attr.Ino, cond.Attr.Size
	*c = Commit{session: cond.Session, chunks: f.takeChunks(cond)}
	hasChunks := len(c.chunks) > 0
	if hasChunks {
		// Stripes can be committed only in the session that has put them.
		c.session = c.chunks[0].key.Session
	}
	c.leased = cond.Lease == c.session.ID
	// A new session becomes current before EndSession reports the losses of the old one. In between,
	// it must not commit what was deferred under the old lease: another client may own the file now.
	inLeaseSession := c.leased || cond.Lease == 0

	// A deferred truncation shares its command with the first new data. Other clients, and this one
	// after a crash, then never see an empty file in between.
	dueAlone := a.due && f.noChunkUpTo(a.afterSeq, 0)
	c.empties = a.emptied && inLeaseSession && (hasChunks || dueAlone)
	if c.empties {
		command = append(command, cfs.Op{Kind: cfs.OpSetAttr, Ino: ino, Mask: cfs.SetSize, AtNS: a.pending.attr.CtimeNS})
		size = 0
	}
	if hasChunks {
		command = append(command, f.writeOp(c, cond))
	}
	for _, k := range c.chunks {
		size = max(size, k.end())
	}

	// Attribute changes go with the last chunk that precedes them: an earlier write that was
	// committed later would undo their mtime.
	wanted := a.due || hasChunks
	c.hasAttrs = a.pending.mask != 0 && inLeaseSession && wanted && f.noChunkUpTo(a.afterSeq, len(c.chunks))
	if c.hasAttrs {
		// The committed ctime must be the one that stat has shown.
		shown := cond.Attr
		f.Apply(&shown)
		a.pending.attr.CtimeNS = shown.CtimeNS
		command = a.pending.appendOps(command, ino, size, f.mtimeNS)
		a.send()
	}
	for i := range command {
		command[i].Lease = c.leased
	}

	// The return of the lease goes with the last change, which saves the recalling client a round
	// trip. If the query before it may wait for this very commit, it goes alone in the next one.
	nothingLeft := a.pending.mask == 0 && f.noChunkUpTo(cond.ReturnAfter.seq, len(c.chunks))
	waitsForItself := len(command) > 0 && cond.ReturnWaitsForData
	c.returnsLease = c.leased && cond.Returning && nothingLeft && !waitsForItself
	if c.returnsLease {
		command = append(command, ops.Surrender{Ino: ino}.Op())
	}
	if len(command) > 0 {
		f.commit = c
	}
	return command
}

// takeChunks returns the chunks of the next commit.
func (f *File) takeChunks(cond *Conditions) (batch []*Chunk) {
	if !f.HasData() || f.awaitsRangedPuts(cond.StripeBytes) {
		return nil
	}
	first, a := f.chunks[0], &f.attrs
	if first.key.Mode.floats() && first.seq > a.afterSeq && a.pending.mask&cfs.SetSize != 0 {
		// The append belongs after the pending size, so that has to be committed first.
		a.due = true
		return nil
	}
	extents, inlineBytes := 0, 0
	for i, k := range f.chunks {
		// Writes must become visible in order, so a chunk that is not stored holds up the later ones.
		if k.state != stored || (i > 0 && !mayShareCommit(first, k)) {
			break
		}
		extents += len(k.extents)
		if k.extents[0].Kind == cfs.ExtentInline {
			inlineBytes += k.Len()
		}
		tooLarge := extents > cond.MaxExtents || inlineBytes > cond.MaxInlineBytes
		if tooLarge && i > 0 {
			break
		}
		// Stored -> Committing.
		k.state = committing
		batch = append(batch, k)
	}
	return batch
}

// mayShareCommit reports whether two chunks can be written by one operation.
func mayShareCommit(a, b *Chunk) bool {
	// The operation has one session, one flag for range leases, and can check one append's offset.
	x, y := a.key, b.key
	return x.Session == y.Session && x.Mode.ranged() == y.Mode.ranged() && !x.Mode.floats() && !y.Mode.floats()
}

// awaitsRangedPuts reports whether a commit should wait for ranged chunks that are still being put.
// Each commit of a shared file recalls other clients' caches, so fewer and larger ones are cheaper.
func (f *File) awaitsRangedPuts(stripeBytes int) bool {
	bytes := 0
	for _, k := range f.chunks[:min(len(f.chunks), MaxOpen)] {
		if !k.key.Mode.ranged() || bytes >= rangedStripes*stripeBytes {
			break
		}
		if k.state != stored {
			return k.state == sealed
		}
		bytes += k.Len()
	}
	return false
}

// writeOp returns the operation that commits the chunks.
func (f *File) writeOp(c *Commit, cond *Conditions) cfs.Op {
	// The last write may have gone into one of these chunks, although newer ones exist.
	op := cfs.Op{Kind: cfs.OpWrite, Ino: cond.Attr.Ino, Attr: cfs.Attr{MtimeNS: f.wroteNS}, Flags: cfs.WriteAwaited}
	if cond.Shared {
		// Another client may have raised the ctime beyond that time, and it must still change.
		op.Mask = cfs.SetCtime
	}
	c.mode = c.chunks[0].key.Mode
	if c.mode.floats() {
		ops.MarkAppend(&op)
	}
	if c.mode.ranged() {
		op.Flags |= cfs.WriteRanged
	}
	for _, k := range c.chunks {
		if !k.key.Mode.awaited() {
			// One write that has returned is enough to need the check for conflicts.
			op.Flags &^= cfs.WriteAwaited
		}
		c.borrows = c.borrows || k.borrowed != nil
		op.Extents = append(op.Extents, k.extents...)
		for _, e := range k.epochs {
			if !slices.Contains(op.Epochs, e) {
				op.Epochs = append(op.Epochs, e)
			}
		}
	}
	return op
}

// Completes reports whether IsDone(m) will be true if the file's commit succeeds.
func (f *File) Completes(m Mark) bool {
	changes := f.attrs.done
	if f.commit.hasAttrs {
		changes = f.attrs.inCommit
	}
	// The committing chunks are the oldest, so the last one up to m decides.
	n := f.countUpTo(m.seq)
	return m.changes <= changes && (n == 0 || f.chunks[n-1].state == committing)
}
