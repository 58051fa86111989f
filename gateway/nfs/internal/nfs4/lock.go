package nfs4

import (
	"cmp"
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/state"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

// maxLockAttempts bounds how often LOCK tries again because a conflicting lock has gone before it
// could be described.
const maxLockAttempts = 4

// readLockType also reports whether the client will wait for the lock.
func (c *compound) readLockType() (_ cfs.LockType, waits bool) {
	switch t := c.args.Uint32(); t {
	case proto.LockRead, proto.LockReadWait:
		return cfs.LockRead, t == proto.LockReadWait
	case proto.LockWrite, proto.LockWriteWait:
		return cfs.LockWrite, t == proto.LockWriteWait
	}
	c.args.Fail()
	return cfs.LockNone, false
}

func (c *compound) readLockRange(typ cfs.LockType) (cfs.Lock, nfsstat.Status) {
	off, length := c.args.Uint64(), c.args.Uint64()
	l := cfs.Lock{Kind: cfs.LockPosix, Type: typ, Start: off, End: off + length - 1}
	switch {
	case length == proto.ToEnd:
		l.End = cfs.MaxLockEnd
	case length == 0 || off+length < off:
		return l, nfsstat.ErrInval
	}
	l.Flock = l.CoversFile()
	return l, nfsstat.OK
}

func (c *compound) lock(ctx context.Context) nfsstat.Status {
	r := c.args
	typ, waits := c.readLockType()
	req := state.LockRequest{Ino: c.current.Ino, Type: typ, Reclaim: r.Bool()}
	want, rangeStatus := c.readLockRange(typ)
	if req.NewOwner = r.Bool(); req.NewOwner {
		r.Uint32() // This and the other ignored numbers belong to NFSv4.0.
		req.ID = c.readStateID()
		r.Fixed(4 + 8)
		req.Owner = r.Opaque(proto.MaxOpaque)
	} else {
		req.ID = c.readStateID()
		r.Uint32()
	}
	if st := cmp.Or(c.stateFile(), rangeStatus); st != nfsstat.OK {
		return st
	}
	l, st := c.table.BeginLock(c.client, req)
	if st != nfsstat.OK {
		return st
	}
	want.Owner = l.Owner
	conflict, err := c.acquire(ctx, want, req.Reclaim)
	id, st := c.table.EndLock(l, want, err)
	switch {
	case st != nfsstat.OK:
		return st
	case conflict.Type != cfs.LockNone:
		if waits {
			c.addWaiter(l, want)
		}
		return c.denied(conflict)
	case errors.Is(err, cfs.Locked):
		return nfsstat.ErrDelay
	case errors.Is(err, cfs.NoLease): // Another client may have held the lock in the meantime.
		return nfsstat.ErrReclaimBad
	}
	c.waiters.remove(l)
	c.writeStateID(id)
	return c.status(err)
}

// acquire sets a lock in the cluster. If the error is cfs.Locked, it tries to return the conflict.
func (c *compound) acquire(ctx context.Context, l cfs.Lock, reclaim bool) (conflict cfs.Lock, err error) {
	fs, ino := c.current.FS.Preauthorized(), c.current.Ino
	if reclaim { // A canceled reclaim may succeed, and its repetition would then fail.
		return conflict, fs.ReclaimLock(contact.Detach(ctx), c.cred(), ino, l)
	}
	for range maxLockAttempts {
		if err = fs.SetLock(ctx, c.cred(), ino, l, false); !errors.Is(err, cfs.Locked) {
			break
		}
		if found, testErr := fs.TestLock(ctx, c.cred(), ino, l); testErr != nil || found.Type != cfs.LockNone {
			return found, err
		}
	}
	return conflict, err
}

// denied describes a conflicting lock. Its owner is empty unless it is a client of this server.
func (c *compound) denied(l cfs.Lock) nfsstat.Status {
	length, typ := l.End-l.Start+1, uint32(proto.LockWrite)
	if l.End >= cfs.MaxFileSize { // A mount's locks end there.
		length = proto.ToEnd
	}
	if l.Type == cfs.LockRead {
		typ = proto.LockRead
	}
	clientID, owner := c.table.LockHolder(c.current.Ino, l)
	c.res.Uint64(l.Start)
	c.res.Uint64(length)
	c.res.Uint32(typ)
	c.res.Uint64(clientID)
	c.res.Opaque(owner)
	c.keepResults = true
	return nfsstat.ErrDenied
}

func (c *compound) lockTest(ctx context.Context) nfsstat.Status {
	typ, _ := c.readLockType()
	l, rangeStatus := c.readLockRange(typ)
	c.args.Uint64() // The session determines the client.
	l.Owner = c.client.LockOwner(c.args.Opaque(proto.MaxOpaque))
	_, st := c.regularAttr(ctx)
	if st = cmp.Or(c.decoded(), st, rangeStatus); st != nfsstat.OK {
		return st
	}
	conflict, err := c.current.FS.TestLock(ctx, c.cred(), c.current.Ino, l)
	if err != nil || conflict.Type == cfs.LockNone {
		return c.status(err)
	}
	return c.denied(conflict)
}

func (c *compound) unlock(ctx context.Context) nfsstat.Status {
	c.readLockType()
	c.args.Uint32() // the sequence number of NFSv4.0
	id := c.readStateID()
	change, rangeStatus := c.readLockRange(cfs.LockNone)
	if st := cmp.Or(c.stateFile(), rangeStatus); st != nfsstat.OK {
		return st
	}
	l, st := c.table.BeginLock(c.client, state.LockRequest{Ino: c.current.Ino, ID: id, Type: cfs.LockNone})
	if st != nfsstat.OK {
		return st
	}
	change.Owner = l.Owner
	err := c.cfg.Client.SetLock(ctx, c.current.Ino, change, false)
	if errors.Is(err, cfs.Stale) { // The locks have gone with the file.
		err = nil
	}
	id, st = c.table.EndLock(l, change, err)
	c.waiters.poke()
	c.writeStateID(id)
	return cmp.Or(st, c.status(err))
}
