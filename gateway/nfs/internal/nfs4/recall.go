package nfs4

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/state"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/internal/xdr"
)

const (
	// recallWait is how long a request waits for layouts before it tells the client to try again.
	recallWait = 2 * time.Second
	// recallRetry is the first pause before a recall is repeated, and maxRecallRetry the longest.
	recallRetry    = 5 * time.Millisecond
	maxRecallRetry = 500 * time.Millisecond
	// recallLeases is the time for returning a layout, in advertised lease times.
	recallLeases = 2
	// maxRecallsPerTick bounds the recalls of layouts whose capabilities are about to expire.
	maxRecallsPerTick = 256
)

// recallLayouts recalls the layouts of the current file, and waits until they are gone.
func (c *compound) recallLayouts(ctx context.Context) nfsstat.Status {
	layouts, recalls := c.table.RecallFile(c.current.Ino)
	if len(layouts) == 0 {
		return nfsstat.OK
	}
	c.sendRecalls(recalls)
	ctx, cancel := context.WithTimeout(ctx, recallWait)
	defer cancel()
	for _, l := range layouts {
		select {
		case <-l.Gone:
		case <-ctx.Done():
			return nfsstat.ErrDelay
		}
	}
	return nfsstat.OK
}

// sendRecalls recalls layouts in the background, and revokes those that are not returned in time.
func (s *Server) sendRecalls(recalls []state.Recall) {
	for _, r := range recalls {
		s.metrics.recalls.Inc()
		s.wg.Go(func() {
			ctx, cancel := context.WithTimeout(s.ctx, recallLeases*s.lease)
			defer cancel()
			if !s.recall(ctx, r) {
				s.metrics.revoked.Inc()
			}
			s.table.DropLayout(r.Layout)
		})
	}
}

// recall reports whether the client has given up the layout before ctx ends.
func (s *Server) recall(ctx context.Context, r state.Recall) bool {
	var args xdr.Writer
	// The layout is marked as unchanged, so the client flushes its writes to the data server.
	for _, v := range [...]uint32{proto.LayoutFlexFiles, proto.IOModeAny, 0, proto.ScopeFile} {
		args.Uint32(v)
	}
	args.Opaque(r.Handle)
	args.Uint64(0)
	args.Uint64(proto.ToEnd)
	r.ID.Write(&args)
	for pause := recallRetry; ; pause = min(2*pause, maxRecallRetry) {
		var again <-chan time.Time
		switch st, err := s.callback(ctx, r.Client, proto.CBLayoutRecall, args.B); {
		case err != nil || st == nfsstat.ErrDelay:
			again = time.After(pause)
		case st != nfsstat.OK: // The client does not know the layout, so it will not return it.
			return st == nfsstat.ErrNoMatchingLayout
		}
		select {
		case <-r.Gone:
			return true
		case <-ctx.Done():
			return false
		case <-again:
		}
	}
}
