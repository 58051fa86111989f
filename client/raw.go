package client

import (
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/client/internal/stripeio"
)

// MaxPut bounds the bytes of one Raw.Put.
const MaxPut = 4 << 20

// Raw sends commands and moves stripes past the client's caches and leases. It is for a server's
// own services, whose client is used for nothing else.
type Raw struct{ c *Client }

// Raw returns the client's raw interface.
func (c *Client) Raw() *Raw { return &Raw{c} }

// Submit executes the operations as one command, exactly once. A refusal is in the reply. If the
// session has expired, the error is cfs.NoSession, and its uncommitted stripes are lost.
func (r *Raw) Submit(ctx context.Context, ops []cfs.Op) (*cfs.Reply, error) {
	s := r.c.sessions.Current()
	reply, err := r.c.sessions.Submit(ctx, s, cfs.Cred{}, ops)
	if err == nil && reply.Kind == cfs.NoSession {
		return nil, cfs.E("submit", cfs.NoSession, r.c.sessions.Replace(ctx, s))
	}
	return reply, err
}

// Read fills p with the bytes of the extents, one after the other. It returns cfs.Stale if one of
// their stripes has been freed.
func (r *Raw) Read(ctx context.Context, extents []cfs.Extent, p []byte) error {
	return r.c.mover.Read(ctx, extents, p)
}

// Stripes are durable bytes that no file refers to yet.
type Stripes struct {
	Extents []cfs.Extent // Off is the offset in the bytes that were put
	Epochs  []cfs.PGEpoch
	// Release must be called once the stripes are committed or abandoned.
	Release func()
}

// Reserve reserves space for a Put of n bytes until release is called, or returns cfs.NoSpace. A
// Put without it may take the room that the restriper needs in a full cluster.
func (r *Raw) Reserve(ctx context.Context, n int) (release func(), err error) {
	space, err := r.c.sessions.Reserve(ctx, r.c.maps.Current().RawBytes(n))
	return space.Release, err
}

// Put writes up to MaxPut bytes as stripes of the session.
func (r *Raw) Put(ctx context.Context, p []byte) (*Stripes, error) {
	c, s := r.c, r.c.sessions.Current()
	if len(p) > MaxPut {
		return nil, cfs.Errorf("put", cfs.TooBig, "%d bytes exceed the limit of %d", len(p), MaxPut)
	}
	buf, err := c.memory.get(ctx, len(p))
	if err != nil {
		return nil, err
	}
	defer c.memory.put(&buf)
	copy(buf.Bytes, p)
	put := &Stripes{}
	for at := 0; at < len(p) && err == nil; {
		var x cfs.Extent
		var epoch cfs.PGEpoch
		if x, epoch, err = c.putStripe(ctx, c.stripes.Put, s, buf.Bytes[at:], len(p)-at); err == nil {
			x.Off, at = uint64(at), at+int(x.Len)
			put.Extents, put.Epochs = append(put.Extents, x), append(put.Epochs, epoch)
		}
	}
	written := slices.Clone(put.Extents)
	if put.Release = func() { s.SettleStripes(written) }; err != nil {
		put.Release()
		return nil, err
	}
	return put, nil
}

// putStripe writes one stripe of up to n bytes, once the client's limit on puts allows it.
func (c *Client) putStripe(ctx context.Context, put stripeio.PutFunc, s *session.Session, buf []byte, n int) (cfs.Extent, cfs.PGEpoch, error) {
	weight := c.putWeight(n)
	if c.puts.Acquire(ctx, weight) != nil {
		return cfs.Extent{}, cfs.PGEpoch{}, ctxsync.Error(ctx, "put")
	}
	defer c.puts.Release(weight)
	return put(ctx, s, buf, n)
}
