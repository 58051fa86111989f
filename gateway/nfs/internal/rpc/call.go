package rpc

import (
	"context"
	"errors"
	"net/netip"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/xdr"
)

// ReplyHeaderBytes is the length of Call.Reply when a Handler receives it: the record mark and the
// header of an accepted reply.
const ReplyHeaderBytes = markBytes + 24

// Errors of Reserve.
var (
	// ErrTooLarge means that the reply would exceed MaxRecord.
	ErrTooLarge = errors.New("RPC reply too large")
	// ErrBusy means that no memory is free and the call cannot wait for it.
	ErrBusy = errors.New("no memory for the RPC reply")
)

// Handler serves one version of a program.
type Handler interface {
	// ServeRPC decodes c.Args and appends the results to c.Reply. It runs concurrently with other
	// calls of the same connection. ctx ends when the call is abandoned, as package contact defines
	// it. Work that must finish needs contact.Detach.
	//
	// An error discards the results. xdr.ErrMalformed replies GARBAGE_ARGS, and any error other
	// than ErrProcUnavail and ErrDrop replies SYSTEM_ERR.
	ServeRPC(ctx context.Context, c *Call) error
}

// HandlerFunc adapts a function to a Handler.
type HandlerFunc func(ctx context.Context, c *Call) error

// ServeRPC calls f.
func (f HandlerFunc) ServeRPC(ctx context.Context, c *Call) error { return f(ctx, c) }

// Call is a request and its reply. It and its buffers are valid until ServeRPC returns.
type Call struct {
	XID, Prog, Vers, Proc uint32
	Cred                  Cred
	Args                  xdr.Reader
	Reply                 xdr.Writer
	Conn                  *Conn          // nil for a datagram
	From, To              netip.AddrPort // the caller's address and the one that it called
	Size                  int            // of the call message, in bytes

	accepted       bool      // the header is valid
	datagram       *datagram // nil for a call on a connection
	request, reply *buffer   // nil while the small buffers suffice

	smallRequest, smallReply [smallBytes]byte
}

// Caller returns the caller's user and groups.
func (c *Call) Caller() cfs.Cred {
	return cfs.Cred{UID: c.Cred.UID, GID: c.Cred.GID, Groups: c.Cred.Groups}
}

// Reserve makes room for n more bytes in c.Reply, which may move. A handler calls it before it
// appends results that may exceed a few kilobytes, so that they count against the memory limit.
//
// Reserve waits for memory, unless the call already has a large buffer. Two such calls could wait
// for each other, so it returns ErrBusy instead.
func (c *Call) Reserve(ctx context.Context, n int) error {
	size := c.Reply.Len() + n
	switch {
	case size <= cap(c.Reply.B):
		return nil
	case size > MaxRecord || c.Conn == nil:
		return ErrTooLarge
	}
	b, err := c.Conn.replies.take(ctx, size, c.reply == nil)
	if err != nil {
		return err
	}
	c.Reply.B = append(b.bytes[:0], c.Reply.B...)
	c.reply.release()
	c.reply = b
	return nil
}
