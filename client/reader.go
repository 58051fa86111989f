package client

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/dirty"
	"github.com/claudefs/claudefs/client/internal/stripeio"
)

// maxRefetch is how often a read fetches the extents again because a shard is missing or the file
// has shrunk.
const maxRefetch = 2

// Read reads into p from off. It returns fewer bytes only at the end of the file. Sequential reads
// start read-ahead.
func (f *File) Read(ctx context.Context, p []byte, off uint64) (int, error) {
	if err := f.c.sessions.Bytes.Wait(ctx, 0); err != nil {
		return 0, err
	}
	defer f.readAhead(off, len(p)).Done()
	k, err := f.n.read(ctx, p, off)
	if err == nil {
		f.c.sessions.Bytes.Charge(float64(k))
		f.accessed()
	}
	return k, err
}

// readAhead records the start of a read, and loads what a sequential reader will need next. The
// caller calls Done on the result after the read.
func (f *File) readAhead(off uint64, n int) stripeio.Window {
	w := f.n.streams.Advance(off, uint64(n), f.c.stripes.MaxReadAhead(f.c.cfg.InFlightBytes))
	if !w.Empty() {
		if x, ok := f.n.knownExtents(off); ok {
			f.c.stripes.ReadAhead(x.rows, w)
		}
	}
	return w
}

func (n *inode) read(ctx context.Context, p []byte, off uint64) (int, error) {
	for try := 0; ; try++ {
		var x extentCache
		if !n.has(coherence.OwnContent) { // Another client may have changed the size.
			var err error
			if x, err = n.extentsAt(ctx, off); err != nil {
				return 0, err
			}
			if err = n.awaitOvertaken(ctx, n.gen()); err != nil {
				return 0, err
			}
		}
		size, gaps, version := n.readWritten(p, off)
		if x.version != version { // what was in memory has been committed since
			x = extentCache{}
		}
		if off >= size {
			return 0, nil
		}
		want := int(min(uint64(len(p)), size-off))
		var err error
		for _, g := range gaps {
			if err = n.readCommitted(ctx, p[g.Off-off:g.End-off], g.Off, x, try == maxRefetch); err != nil {
				break
			}
		}
		if err != nil && try < maxRefetch && n.mayHaveMoved(ctx, err) {
			n.dropExtents()
			// Or the stripe is where it was and the shard has moved.
			if err := n.c.maps.Refresh(ctx); err != nil {
				n.c.log.Debug("cluster map refresh failed", "err", err)
			}
			continue
		}
		if err != nil {
			return 0, err
		}
		if len(gaps) == 0 {
			return want, nil
		}
		// If it has got shorter meanwhile, what is not there any more was not zeros, and what came from memory may be lost.
		if left := max(n.size(), off) - off; left >= uint64(want) || try == maxRefetch {
			return int(min(uint64(want), left)), nil
		}
	}
}

// mayHaveMoved reports whether a read may have failed because the cached extents are outdated.
func (n *inode) mayHaveMoved(ctx context.Context, err error) bool {
	return ctx.Err() == nil && n.c.snapshot.Load().forgetExtents(n.ino) || errors.Is(err, stripeio.ErrShardMissing)
}

// readWritten copies what is written here and not yet committed, and returns the
// file's size, the ranges that must come from the cluster, and the version of the extents of now.
func (n *inode) readWritten(p []byte, off uint64) (size uint64, gaps []dirty.Span, version uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	size = n.dirty.Size(n.attr.Size)
	if off >= size {
		return size, nil, 0
	}
	end := min(off+uint64(len(p)), size)
	if n.errs.lost.err != nil {
		n.c.salvage.noteRead(n.ino, byteRange{off, end})
	}
	return size, n.dirty.Read(p[:end-off], off), n.extents.version
}

// readCommitted fills p with the file's committed bytes at off. x is the cached run of extents, if
// any. See stripeio.Client.Read for confirmed.
func (n *inode) readCommitted(ctx context.Context, p []byte, off uint64, x extentCache, confirmed bool) (err error) {
	for len(p) > 0 {
		if !x.covers(off) {
			if x, err = n.extentsAt(ctx, off); err != nil {
				return err
			}
		}
		size := min(uint64(len(p)), x.hi-off)
		if err := n.c.stripes.Read(ctx, x.rows, off, p[:size], confirmed); err != nil {
			return err
		}
		p, off = p[size:], off+size
	}
	return nil
}
