package restripe

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/client/internal/stripeio"
)

// maxBuffer is the size of the largest stripe that can be moved.
const maxBuffer = stripeio.MaxStripeBytes

// Buffer is memory that counts against the client's limit until Free is called.
type Buffer struct {
	Bytes []byte // may be longer than was asked for
	Free  func()
}

// Stats are the counters of all workers of a client.
type Stats struct{ Windows, Bytes, Conflicts, Failures atomic.Uint64 }

// Mover reads, writes and swaps extents, bypassing the metadata cache.
type Mover struct {
	Sessions *session.Manager
	Stripes  *stripeio.Client
	Stats    *Stats
	Query    func(context.Context, *cfs.Query) (*cfs.Answer, error)
	Submit   func(context.Context, *session.Session, ...cfs.Op) error
	Alloc    func(ctx context.Context, n int) (*Buffer, error)
	// Put calls put within the client's limit on concurrent writes.
	Put func(ctx context.Context, put stripeio.PutFunc, s *session.Session, buf []byte, n int) (cfs.Extent, cfs.PGEpoch, error)
}

// spaceWasLow reports whether space has been low within urgentFor.
func (m *Mover) spaceWasLow() bool {
	return time.Since(time.Unix(0, m.Sessions.SpaceLowNS.Load())) < urgentFor
}

// Read fills p with the data of the extents, packed. It returns cfs.Stale if a stripe was
// freed.
func (m *Mover) Read(ctx context.Context, extents []cfs.Extent, p []byte) error {
	return m.readLive(ctx, &rewrite{hi: cfs.MaxFileSize, old: extents}, p)
}

func (m *Mover) readLive(ctx context.Context, w *rewrite, p []byte) error {
	err := m.readRewrite(ctx, w, p, false)
	if errors.Is(err, stripeio.ErrShardMissing) {
		err = m.readIfLive(ctx, w, p)
	}
	return err
}

// readIfLive reconstructs stripes that lack a shard. It returns cfs.Stale if one of them was freed.
func (m *Mover) readIfLive(ctx context.Context, w *rewrite, buf []byte) error {
	var refs []cfs.StripeRef
	for i := range w.old {
		if x := &w.old[i]; x.Kind == cfs.ExtentStripe {
			refs = append(refs, cfs.StripeRef{PG: x.PG, Stripe: x.Stripe})
		}
	}
	live := func() error {
		a, err := m.Query(ctx, &cfs.Query{Kind: cfs.QueryFates, Stripes: refs})
		if err == nil && (len(a.Fates) != len(refs) || slices.ContainsFunc(a.Fates, func(f cfs.Fate) bool { return f != cfs.FateLive })) {
			err = cfs.Errorf("read", cfs.Stale, "the data has been deleted")
		}
		return err
	}
	if err := live(); err != nil {
		return err
	}
	err := m.readRewrite(ctx, w, buf, true)
	if err != nil {
		if freed := live(); errors.Is(freed, cfs.Stale) { // during the read
			return freed
		}
	}
	return err
}

// readRewrite reads the bytes of w into buf, without the holes between them.
func (m *Mover) readRewrite(ctx context.Context, w *rewrite, buf []byte, confirmed bool) error {
	return withTimeout(ctx, func(ctx context.Context) error {
		packed := make([]cfs.Extent, 0, maxWindowReads)
		for rows := range slices.Chunk(w.old, maxWindowReads) {
			size := uint64(0)
			for i := range rows {
				s := w.span(&rows[i])
				x := rows[i].Slice(s.off, s.end)
				x.Off = size
				packed, size = append(packed, x), size+x.Len
			}
			if err := m.Stripes.Read(ctx, packed, 0, buf[:size:size], confirmed); err != nil {
				return err
			}
			packed, buf = packed[:0], buf[size:]
		}
		return nil
	})
}

// withTimeout calls fn with a deadline of stepTimeout.
func withTimeout(ctx context.Context, fn func(context.Context) error) error {
	within, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	err := fn(within)
	if err != nil && within.Err() != nil {
		return cfs.E("restripe", cfs.ContextKind(within.Err()), err)
	}
	return err
}
