package nfsclient

import (
	"context"
	"fmt"

	"github.com/claudefs/claudefs/internal/xdr"
)

// NLM returns the NLM version 4 procedure with a number.
func NLM(number uint32) Proc { return Proc{100021, 4, number} }

const procTest, procLock, procCancel, procUnlock = 1, 2, 3, 4

// LockStatus is an nlm4_stats other than success.
type LockStatus uint32

// The values of LockStatus.
const (
	LockDenied LockStatus = iota + 1
	LockNoLocks
	LockBlocked
	LockGrace
	LockDeadlock
	LockROFS
	LockStale
	LockFBig
	LockFailed
)

// Error implements error.
func (s LockStatus) Error() string { return fmt.Sprintf("NLM status %d", uint32(s)) }

// Lock is a byte-range lock and the options of a request for it.
type Lock struct {
	Host           string // the caller's name
	File           Handle
	PID            uint32
	Offset, Length uint64 // Length 0 reaches to the end of any file.
	Exclusive      bool

	Block, Reclaim bool
	State          uint32 // the host's NSM state
}

// Put encodes the nlm4_lock of l.
func (l Lock) Put(w *xdr.Writer) {
	w.String(l.Host)
	w.Opaque(l.File)
	w.String(fmt.Sprintf("%d@%s", l.PID, l.Host))
	w.Uint32(l.PID)
	w.Uint64(l.Offset)
	w.Uint64(l.Length)
}

// lockCall calls an NLM procedure. denied, if set, decodes the holder of a conflicting lock.
func (c *Client) lockCall(ctx context.Context, proc uint32, encode func(*xdr.Writer), denied func(*xdr.Reader)) error {
	const cookie = "cookie"
	return c.Call(ctx, NLM(proc), func(w *xdr.Writer) {
		w.String(cookie)
		encode(w)
	}, func(r *xdr.Reader) error {
		if r.String(len(cookie)) != cookie {
			r.Fail()
		}
		status := LockStatus(r.Uint32())
		if status == 0 {
			return nil
		}
		if status == LockDenied && denied != nil {
			denied(r)
		}
		return status
	})
}

// TestLock returns LockDenied and the conflicting lock if l could not be set.
func (c *Client) TestLock(ctx context.Context, l Lock) (holder Lock, err error) {
	err = c.lockCall(ctx, procTest, func(w *xdr.Writer) {
		w.Bool(l.Exclusive)
		l.Put(w)
	}, func(r *xdr.Reader) {
		holder.Exclusive, holder.PID = r.Bool(), r.Uint32()
		r.Opaque(maxPath)
		holder.Offset, holder.Length = r.Uint64(), r.Uint64()
	})
	return holder, err
}

// Lock sets a lock. After LockBlocked, the caller repeats the call until it succeeds, or cancels.
func (c *Client) Lock(ctx context.Context, l Lock) error {
	return c.lockCall(ctx, procLock, func(w *xdr.Writer) {
		w.Bool(l.Block)
		w.Bool(l.Exclusive)
		l.Put(w)
		w.Bool(l.Reclaim)
		w.Uint32(l.State)
	}, nil)
}

// CancelLock cancels a blocked request.
func (c *Client) CancelLock(ctx context.Context, l Lock) error {
	return c.lockCall(ctx, procCancel, func(w *xdr.Writer) {
		w.Bool(l.Block)
		w.Bool(l.Exclusive)
		l.Put(w)
	}, nil)
}

// Unlock unlocks the range of l.
func (c *Client) Unlock(ctx context.Context, l Lock) error {
	return c.lockCall(ctx, procUnlock, l.Put, nil)
}

// NotifyReboot tells the server's status monitor that a host has restarted with a new state.
func (c *Client) NotifyReboot(ctx context.Context, host string, state uint32) error {
	return c.Call(ctx, Proc{100024, 1, 6}, func(w *xdr.Writer) {
		w.String(host)
		w.Uint32(state)
	}, nil)
}
