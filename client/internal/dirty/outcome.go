package dirty

import (
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// Outcome is what the reply to a commit means. A commit is atomic, so every outcome but Committed
// means that none of it has taken effect, unless it was split.
type Outcome uint8

// The outcomes.
const (
	// Committed means that the commit has taken effect.
	Committed Outcome = iota + 1
	// PutAgain means that the bytes cannot be committed where they are stored.
	PutAgain
	// Moved means that another client has appended first, so the file ends elsewhere.
	Moved
	// Split means that the write replaces too many extents for one command. The caller calls
	// BeginSplit, sends it in parts, and passes the result of that to Finish.
	Split
	// Withdrawn means that the client took the commit back, because a request in it was abandoned.
	Withdrawn
	// Lost means that the leader has refused the commit for good.
	Lost
	// LeaseLost is Lost because the exclusive lease or the whole session has ended.
	LeaseLost
	// Superseded means that another client has changed the file during an absence.
	Superseded
	// Fenced means that a fence has stopped the commit. Only Reply.Fenced leads to it.
	Fenced
)

// Outcome maps the error of a commit to what it means. It needs no lock.
func (c *Commit) Outcome(err error) Outcome {
	switch kind := cfs.KindOf(err); {
	case err == nil:
		return Committed
	case errors.Is(err, cfs.Superseded):
		return Superseded
	case EndsLease(err):
		return LeaseLost
	case len(c.chunks) == 0:
		// All other remedies concern chunks. Attribute changes would be refused again as they are.
		return Lost
	case kind == cfs.StaleEpoch:
		// A placement group has changed since the put, so the stripe may lack shards.
		return PutAgain
	case kind == cfs.InlineFull:
		// The metadata has no more room for inline data. The next put writes a stripe.
		return PutAgain
	case kind == cfs.BelowFloor && c.borrows, kind == cfs.Invalid && c.borrows:
		// The source of a queued copy has lost its stripes. The chunk still has the bytes.
		return PutAgain
	case kind == cfs.Conflict:
		return Moved
	case kind == cfs.Expired:
		return Withdrawn
	case kind == cfs.TooBig && !c.empties && !c.split:
		return Split
	}
	return Lost
}

// EndsLease reports whether an error means that the exclusive lease is lost.
func EndsLease(err error) bool { return errors.Is(err, cfs.NoLease) || errors.Is(err, cfs.NoSession) }

// BeginSplit records that the commit is being sent in parts. It needs no lock.
func (c *Commit) BeginSplit() { c.split = true }

// Reply is the result of a commit, with the state of the client when it has arrived.
type Reply struct {
	Err error
	// Fenced is set if a fence has marked the commit. The fence has reported the loss.
	Fenced bool
	// Size is the committed size of the file, to which floating chunks are moved. For Moved, the
	// caller must have fetched it again, or the next commit would be refused in the same way.
	Size uint64
	// Unlinked is set if this client has removed the file's last name.
	Unlinked bool
	// Unwanted is set if this client is deleting the file, so that superseded data is no loss. A
	// removal in flight sets only this. An unlinked file is still wanted if a queued change needs its
	// data first.
	Unwanted bool
}

// Followup is what the caller must do after Finish, besides trying to Begin the next commit.
type Followup uint8

// The follow-ups.
const (
	// Nothing needs no action.
	Nothing Followup = iota
	// SealForAttrs means that attribute changes are due again. The caller must call Seal.
	SealForAttrs
	// LeaseReturned means that the commit has returned the exclusive lease.
	LeaseReturned
	// ForgetLease means that the exclusive lease of the commit's session has ended in another way.
	ForgetLease
	// ForgetContent means that all dirty data has given way to another client's, so that every cache
	// of the file's content is wrong.
	ForgetContent
)

// Finish ends the file's commit.
func (f *File) Finish(env Env, c *Commit, r Reply) Followup {
	outcome := c.Outcome(r.Err)
	if r.Fenced && outcome != Committed {
		outcome = Fenced
	}
	f.commit = nil
	// Committing -> Stored, or Dropped -> freed. Each case below goes on from Stored.
	live := takeBack(env, c.chunks)

	switch outcome {
	case Committed:
		// Stored -> freed. The committed file has the bytes now, so there is no loss to report.
		f.removeCommitted(env, live)
		if c.empties {
			f.attrs.emptied = false
		}
		if c.hasAttrs {
			f.attrs.finishSent()
		}
		if c.returnsLease {
			return LeaseReturned
		}
		return Nothing

	case PutAgain:
		putAgain(env, live)
		return f.retryAttrs(c)

	case Moved:
		if c.empties {
			// The next commit truncates again, so the append would never meet the committed size.
			r.Size = 0
		}
		// The stripes are still good. The next commit checks the new offset in the same way.
		f.moveTo(live, r.Size)
		return f.retryAttrs(c)

	case Withdrawn:
		f.withdrawn(env, c, live)
		return f.retryAttrs(c)

	case Fenced:
		// A second report would also blame the writes that have come since the fence.
		f.removeBatch(env, live, nil)
		f.attrs.finishSent()
		return Nothing

	case Superseded:
		return f.superseded(env, c, live, r)

	case LeaseLost:
		f.lost(env, c, live, r)
		if c.hasAttrs {
			f.attrs.finishSent()
		}
		if c.leased && f.attrs.pending.mask != 0 {
			// Later changes were deferred under the same lease. Another client may have changed those
			// attributes since it ended, so they must not be committed without it.
			f.attrs.dropPending()
			env.Lose(r.Err)
		}
		return ForgetLease

	default: // Lost, and a Split that the caller has not carried out.
		f.lost(env, c, live, r)
		if !c.HasChanges() {
			// The commit only returned the lease. Trying again would fail in the same way, for ever.
			return ForgetLease
		}
		if c.empties || len(c.chunks) == 0 {
			// Those changes are lost too, as lost has reported.
			f.attrs.finishSent()
			return Nothing
		}
		// The leader has probably refused the data, so the attribute changes get a commit of their own.
		return f.retryAttrs(c)
	}
}

// removeBatch removes the live chunks of a commit, which are the oldest.
func (f *File) removeBatch(env Env, live []*Chunk, cause error) {
	if len(live) > 0 {
		last := live[len(live)-1].seq
		f.remove(env, func(k *Chunk) bool { return k.seq <= last }, cause)
	}
}

// lost reports what a commit has lost that the leader has refused for good.
func (f *File) lost(env Env, c *Commit, live []*Chunk, r Reply) {
	f.removeBatch(env, live, r.Err)
	switch {
	case c.empties:
		// The old content stays. Later writes were meant for an empty file, and must not mix with it.
		f.Drop(env, r.Err)
	case c.hasAttrs && len(c.chunks) == 0:
		// No lost chunk has reported the failure.
		env.Lose(r.Err)
	}
}

// retryAttrs keeps the attribute changes of a commit that has failed because of its chunks.
func (f *File) retryAttrs(c *Commit) Followup {
	if !c.hasAttrs {
		return Nothing
	}
	// If the lease has ended meanwhile, the next commit or EndSession reports their loss.
	f.attrs.requeue(f.mtimeNS)
	return SealForAttrs
}

// putAgain sends stored chunks back to a put.
func putAgain(env Env, chunks []*Chunk) {
	for _, k := range chunks {
		// Stored -> Sealed. It stays in the file, so the later chunks wait for it.
		k.state = sealed
		k.extents, k.epochs, k.borrowed = nil, nil, nil
	}
	env.PutAgain(chunks)
}

// moveTo gives stored chunks another offset.
func (f *File) moveTo(chunks []*Chunk, off uint64) {
	f.index = nil
	for _, k := range chunks {
		k.moveTo(off)
	}
}

// withdrawn drops the data of a commit's abandoned requests. Its other chunks go into the next.
func (f *File) withdrawn(env Env, c *Commit, live []*Chunk) {
	var kept []*Chunk
	for _, k := range live {
		if r := k.key.Request; r != nil && (r.dropped || env.IsAbandoned(r)) {
			r.dropped = true
		} else {
			kept = append(kept, k)
		}
	}
	// A request may have later chunks too. Its client may have written newer data elsewhere by now,
	// which they would overwrite.
	f.remove(env, func(k *Chunk) bool { return k.key.Request != nil && k.key.Request.dropped }, nil)
	if c.split {
		// Some parts have been committed. Another client may have overwritten those since, and so
		// freed their stripes.
		putAgain(env, kept)
	}
}

// superseded handles a commit that conflicts with another client's change during an absence.
func (f *File) superseded(env Env, c *Commit, live []*Chunk, r Reply) Followup {
	onlyAppends := !slices.ContainsFunc(f.chunks, func(k *Chunk) bool { return !k.appended })
	// A floating chunk that is superseded has met a truncation, and not just another append.
	hadFixedOffsets := len(c.chunks) > 0 && !c.mode.floats()
	// Appends after a truncation are the file's new content, and do not continue another client's.
	isLog := onlyAppends && hadFixedOffsets && !c.empties && !r.Unlinked
	if isLog {
		// Appended data is valid at any offset. It follows the other client's, as on a shared log.
		for _, k := range f.chunks {
			k.key.Mode = k.key.Mode.floating()
		}
		// The offset is only a guess, and the same for all. Each floating chunk gets a commit of its
		// own, which the leader refuses as Moved until the offset is right.
		f.moveTo(live, r.Size)
		if c.hasAttrs {
			// Nothing is sealed for them: they go with their last chunk, or at the next flush.
			f.attrs.requeue(f.mtimeNS)
		}
		return Nothing
	}

	// Everything is lost, because the rest would mix with the other client's data.
	cause := r.Err
	if r.Unwanted {
		cause = nil
	}
	if !f.HasData() && f.AttrMask()&cfs.SetSize == 0 {
		// Later changes of names depend on the file's content, and not on its mode or times.
		env.ReleaseNames()
	}
	f.removeBatch(env, live, cause)
	f.attrs.finishSent()
	f.Drop(env, cause)
	return ForgetContent
}
