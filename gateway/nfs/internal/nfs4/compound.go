package nfs4

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/state"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/xdr"
)

const (
	maxTagBytes = 256
	// markBytes precede the RPC message in a reply buffer.
	markBytes = 4
	// changeReplyBytes holds the results of any operation that changes something.
	changeReplyBytes = 96
	// trailerBytes is the room that a large result leaves for the operations after it.
	trailerBytes = 1024
)

// compound is a COMPOUND in progress.
type compound struct {
	*Server
	exports *export.Table
	pseudo  *pseudoFS // of exports

	call *rpc.Call
	args *xdr.Reader
	res  *xdr.Writer

	minor          uint32
	index, count   int // of the current operation, and of all
	current, saved filehandle
	received       time.Time
	changed        bool // an operation has made a change

	// SEQUENCE sets these.
	session *state.Session
	client  *state.Client
	request state.Request
	retry   bool
	cached  []byte // the first reply to a request that is now retried

	// An operation may set these before it fails.
	cause       error
	keepResults bool
}

// run executes operations until one fails.
func (c *compound) run(ctx context.Context) error {
	tag, minor, count := c.args.Opaque(maxTagBytes), c.args.Uint32(), c.args.Uint32()
	if err := c.args.Err(); err != nil {
		return err
	}
	start := c.res.Placeholder()
	c.res.Opaque(tag)
	countAt := c.res.Placeholder()
	c.count = int(min(count, state.MaxOps+1)) // SEQUENCE rejects the excess.
	st := nfsstat.OK
	if c.minor = minor; minor < proto.MinMinorVersion || minor > proto.MaxMinorVersion {
		st = nfsstat.ErrMinorVersMismatch
	}
	for ; st == nfsstat.OK && c.index < c.count; c.index++ {
		if st = c.step(ctx); len(c.cached) > 0 {
			c.res.B = append(c.res.B[:start], c.cached...)
			return nil
		}
	}
	c.res.SetUint32(start, uint32(st))
	c.res.SetUint32(countAt, uint32(c.index))
	if c.session != nil && !c.retry {
		c.table.End(c.session, c.request.Slot, c.res.B[start:])
	}
	return nil
}

// step executes the next operation and appends its result.
func (c *compound) step(ctx context.Context) nfsstat.Status {
	number := proto.Op(c.args.Uint32())
	index := uint32(number)
	if !c.observed.Has(index) || index == illegalOp || c.minor == 1 && number >= proto.OpAllocate {
		number, index = proto.OpIllegal, illegalOp
	}
	c.res.Uint32(uint32(number))
	statusAt := c.res.Placeholder()
	c.cause, c.keepResults = nil, false

	op := operations[index]
	abandonable := c.isAbandonable(number, op)
	switch {
	case !abandonable:
		ctx = contact.Detach(ctx)
	case op.flags&changes != 0 && number != proto.OpWrite: // Its deadline starts later.
		var cancel context.CancelFunc
		ctx, cancel = contact.WithDeadline(contact.Settle(ctx), c.received)
		defer cancel()
	}
	observed := c.observed.Begin(ctx, index)
	observed.Trace(c.current.Ino)
	st := c.admit(number, op)
	if st == nfsstat.OK && abandonable {
		st = c.status(contact.Check(ctx))
	}
	if st == nfsstat.OK {
		st = c.execute(observed, op)
	}
	c.changed = c.changed || st == nfsstat.OK && op.flags&changes != 0
	if c.session != nil && (st == nfsstat.OK || c.keepResults) {
		if tooBig := c.checkReply(0); tooBig != nfsstat.OK {
			st, c.keepResults = tooBig, false
		}
	}
	c.res.SetUint32(statusAt, uint32(st))
	if st == nfsstat.OK {
		observed.End("", nil)
		return st
	}
	if !c.keepResults {
		if c.res.Truncate(statusAt + 4); number == proto.OpSetAttr {
			proto.Bitmap{}.Write(c.res)
		}
	}
	observed.End(st.String(), c.cause)
	return st
}

// execute runs an operation. An overloaded gateway may refuse a change of metadata with ErrDelay.
func (c *compound) execute(ctx context.Context, op operation) (st nfsstat.Status) {
	isStep := op.flags&metadata != 0 || op.flags&mayCreate != 0 && opensWithCreate(*c.args)
	if !isStep {
		return op.run(c, ctx)
	}
	err := contact.Step(ctx, func(context.Context) error {
		if st = op.run(c, ctx); st != nfsstat.OK {
			return st
		}
		return nil
	})
	if st == nfsstat.OK { // It has succeeded, or has not run.
		return c.status(err)
	}
	return st
}

// opensWithCreate reports whether the arguments of an OPEN ask to create the file.
func opensWithCreate(args xdr.Reader) bool {
	args.Fixed(4 + 4 + 4 + 8) // the sequence number, the access, the deny mode and the client
	args.Opaque(proto.MaxOpaque)
	return args.Bool()
}

// isAbandonable reports whether an operation fails with ErrDelay if its request is abandoned.
func (c *compound) isAbandonable(number proto.Op, op operation) bool {
	switch {
	case op.flags&needsHandle == 0: // Clients keep their sessions and leases during an outage.
		return false
	case releasesState(number): // Other clients may be waiting for it.
		return false
	}
	// After ErrDelay the client repeats the whole COMPOUND, including a change that has been made.
	return !c.changed || op.flags&changes != 0
}

// admit checks that an operation may run at this point of the COMPOUND.
func (c *compound) admit(number proto.Op, op operation) nfsstat.Status {
	switch first := c.index == 0; {
	case c.args.Err() != nil:
		return nfsstat.ErrBadXDR
	case c.retry:
		return nfsstat.ErrRetryUncachedRep
	case number == proto.OpIllegal:
		return nfsstat.ErrOpIllegal
	case first && !c.exports.Admits(c.call.From): // It may not even create state.
		c.observed.Refused(c.call.From, c.exports.ExplainRefusal(c.call.From))
		return nfsstat.ErrAccess
	case number == proto.OpSequence && !first:
		return nfsstat.ErrSequencePos
	case number == proto.OpSequence:
	case first && op.flags&sessionless == 0:
		return nfsstat.ErrOpNotInSession
	case first && c.count > 1:
		return nfsstat.ErrNotOnlyOp
	case op.run == nil:
		return nfsstat.ErrNotSupp
	case op.flags&needsHandle != 0 && !c.current.valid() && (c.current.Ino == 0 || !releasesState(number)):
		return nfsstat.ErrNoFileHandle
	case op.flags&changes != 0:
		return c.checkReply(changeReplyBytes) // It is too late to fail once the change is made.
	}
	return nfsstat.OK
}

func (c *compound) replyBytes() int { return c.res.Len() - markBytes }

// checkReply reports whether the reply may grow by n bytes.
func (c *compound) checkReply(n int) nfsstat.Status {
	return c.session.CheckReply(c.replyBytes()+n, c.request.Cache)
}

// replyRoom returns the number of bytes by which the reply may still grow.
func (c *compound) replyRoom() int {
	limit := c.session.Fore.ReplyBytes
	if c.request.Cache {
		limit = min(limit, c.session.Fore.CachedBytes)
	}
	return max(int(limit)-c.replyBytes(), 0)
}

// reserve makes room for a result of n bytes.
func (c *compound) reserve(ctx context.Context, n int) nfsstat.Status {
	if st := c.checkReply(n); st != nfsstat.OK {
		return st
	}
	if c.call.Reserve(ctx, n+trailerBytes) != nil {
		return nfsstat.ErrDelay
	}
	return nfsstat.OK
}

// decoded returns ErrBadXDR if the arguments read so far are malformed.
func (c *compound) decoded() nfsstat.Status {
	if c.args.Err() != nil {
		return nfsstat.ErrBadXDR
	}
	return nfsstat.OK
}

// cred returns the caller's credentials for the export of the current file handle.
func (c *compound) cred() cfs.Cred { return c.current.Cred(c.call.Caller()) }

// status translates the result of a call of vfs.
func (c *compound) status(err error) nfsstat.Status {
	if err != nil {
		c.cause = err
	}
	return nfsstat.Of(err)
}
