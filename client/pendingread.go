package client

import (
	"context"

	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/stripeio"
)

// MaxBatchedRead is the largest read, in bytes, that a ReadBatch fetches.
const MaxBatchedRead = stripeio.MaxBatchedRead

// PendingRead is a File.Read in steps, for an event loop that serves many small reads:
//
//	f.BeginRead(ctx, r, p, off) // does not block
//	if r.Batchable() {
//		batch.Add(r, tag) // and wait for the loop's Done
//	}
//	n, err := r.Finish(ctx) // blocks unless r.Ready()
//
// It must not be copied or reused.
type PendingRead struct {
	f       *File
	p       []byte
	off     uint64
	step    readStep
	n       int // the result, if the plan succeeds
	window  stripeio.Window
	request stripeio.Request
}

// readStep is how far a PendingRead has come.
type readStep uint8

const (
	readNotBegun readStep = iota // Finish calls File.Read.
	readBlocks                   // It is charged and read-ahead knows it, but Finish must read it.
	readPlanned
	readBatched
	readReady
)

// BeginRead starts a Read without blocking. The caller must call r.Finish.
func (f *File) BeginRead(ctx context.Context, r *PendingRead, p []byte, off uint64) {
	r.f, r.p, r.off = f, p, off
	limit := &f.c.sessions.Bytes
	if len(p) > MaxBatchedRead || limit.Limited() && limit.Backlog() > 0 {
		return
	}
	x, ok := f.n.readableExtents(off)
	if !ok || off+uint64(len(p)) > x.hi {
		return
	}
	size, gaps, version := f.n.readWritten(p, off)
	if off >= size || version != x.version {
		return
	}
	r.n, r.window, r.step = int(min(uint64(len(p)), size-off)), f.readAhead(off, len(p)), readBlocks
	limit.Charge(float64(r.n))
	for _, g := range gaps {
		if !f.c.stripes.Plan(ctx, &r.request, x.rows, g.Off, p[g.Off-off:g.End-off]) {
			return
		}
	}
	if r.step = readPlanned; r.request.Filled() {
		r.step = readBatched
	}
}

// readableExtents returns the cached extents at off, unless inode.read would wait before using
// them.
func (n *inode) readableExtents(off uint64) (extentCache, bool) {
	x, ok := n.knownExtents(off)
	if !ok || n.has(coherence.OwnContent) {
		return x, ok
	}
	gen, absent := n.gen(), n.c.leases.MayBeAbsent()
	n.mu.Lock()
	defer n.mu.Unlock()
	return x, !absent && !n.overtakenLocked(gen)
}

// Batchable reports whether the read only lacks data that a ReadBatch can fetch.
func (r *PendingRead) Batchable() bool { return r.step == readPlanned }

// Ready reports whether Finish returns at once. A ReadBatch must not hold the read.
func (r *PendingRead) Ready() bool {
	if r.step == readBatched {
		// If the file has shrunk meanwhile, the data is checked again; see inode.read.
		if r.step = readBlocks; r.request.Filled() && r.f.n.size() >= r.off+uint64(r.n) {
			r.step = readReady
		}
	}
	return r.step == readReady
}

// Finish returns the result of the read. A ReadBatch must not hold the read.
func (r *PendingRead) Finish(ctx context.Context) (n int, err error) {
	if r.step == readNotBegun {
		return r.f.Read(ctx, r.p, r.off)
	}
	defer r.window.Done()
	if n = r.n; !r.Ready() {
		n, err = r.f.n.read(ctx, r.p, r.off)
	}
	if err == nil {
		r.f.accessed()
	}
	return n, err
}

// ReadLoop is the event loop that runs a ReadBatch. It calls the batch's methods from one
// goroutine.
type ReadLoop interface {
	// Wake makes the loop call ReadBatch.Handle with a token. Any goroutine may call it.
	Wake(token uint32)
	// Watch makes the loop call ReadBatch.Handle with a token once, when the socket is readable.
	Watch(socket int, token uint32)
	// Done returns a read that the batch has filled or abandoned.
	Done(tag uint32)
}

// ReadBatch fetches the data of many PendingReads with one request to each server. It abandons a
// read whose fetch fails or is late, and Finish then repeats it. None of its methods blocks.
type ReadBatch struct{ batch *stripeio.Batch }

// NewReadBatch returns a ReadBatch, which the caller closes.
func (c *Client) NewReadBatch(loop ReadLoop) ReadBatch { return ReadBatch{c.stripes.NewBatch(loop)} }

// Add queues a batchable read. The batch holds it until it calls the loop's Done with the tag.
func (b ReadBatch) Add(r *PendingRead, tag uint32) {
	r.step = readBatched
	b.batch.Add(&r.request, tag)
}

// Send sends queued reads. The loop calls it before it waits for events.
func (b ReadBatch) Send() { b.batch.Send() }

// Handle handles the event of a token that the batch has given to its loop.
func (b ReadBatch) Handle(token uint32) { b.batch.Handle(token) }

// Close abandons all reads, without calling Done.
func (b ReadBatch) Close() { b.batch.Close() }
