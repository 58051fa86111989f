package restripe

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/twogen"
)

const (
	// maxCopies bounds each generation of the stripes whose copies a pass remembers. A stripe that
	// is met again after it was forgotten is copied again.
	maxCopies = 128 << 10
	// relocateOps bounds the rows of one command. Each may name up to 16 stripes.
	relocateOps = 48

	noKey = ^cfs.KeyID(0)
)

// stripeCopy is what a stripe has been copied to.
type stripeCopy struct {
	pieces []cfs.Extent // Off is the offset in the original
	epochs []cfs.PGEpoch
}

// relocator is one pass over the extents whose stripes must leave their groups. Unlike a rewritten
// window, a relocated stripe stays shared by the snapshots and files that shared it.
type relocator struct {
	*Worker

	copiesMu sync.Mutex
	copies   twogen.Map[cfs.StripeRef, stripeCopy]
	rows     int // relocated so far
	found    int

	key, nextKey cfs.KeyID // the newest key of this scan, and of the next
	sparse       bool      // this scan also compacts
}

// Relocate runs a pass, and returns how many rows it found and how many it relocated.
func (r *Worker) Relocate(ctx context.Context) (found, relocated int, err error) {
	if r.mover.Sessions.Maps.Current().Level < cfs.LevelVolumes {
		return 0, 0, nil
	}
	p := &relocator{Worker: r, nextKey: noKey, sparse: r.compactionDue.Swap(false)}
	for _, g := range r.mover.Sessions.Maps.Current().Groups {
		p.nextKey = min(p.nextKey, g.Key)
	}
	for p.nextKey != noKey && err == nil {
		p.key, p.nextKey = p.nextKey, noKey
		if err = p.scan(ctx); err == nil {
			p.sparse = false
		}
	}
	if p.sparse {
		r.compactionDue.Store(true)
	}
	return p.found, p.rows, err
}

// defers reports whether a row must wait for a later scan. Stripes move in the order of their keys,
// because a stripe may be the copy of one with an older key. If it moved first, the remaining rows
// of its original would get a second copy.
func (p *relocator) defers(row cfs.ExtentRow) bool {
	g := p.mover.Sessions.Maps.Current().Group(row.Extent.PG)
	if g == nil || g.Key <= p.key {
		return false
	}
	p.nextKey = min(p.nextKey, g.Key)
	return true
}

// scan lists the rows once, and relocates those that need not wait.
func (p *relocator) scan(ctx context.Context) error {
	first, resumed := cfs.Query{Kind: cfs.QueryRelocations, Sparse: p.sparse, Scan: cfs.Scan{Kind: cfs.ScanRelocate}}, false
	for q := new(first); ; {
		ctxtime.Sleep(ctx, time.Until(p.relocateAt))
		start := time.Now()
		a, err := p.mover.Query(ctx, q)
		if err != nil {
			return err
		}
		p.relocateAt, resumed = time.Now().Add(a.Pause(time.Since(start))), resumed || a.Resumed
		a.Rows = slices.DeleteFunc(a.Rows, p.defers)
		p.found += len(a.Rows)
		if err := p.page(ctx, a.Rows); err != nil {
			return err
		}
		if err := p.compact(ctx, a.SparseRows); err != nil || !a.More && !resumed {
			return err
		}
		if !a.More { // The earlier files must be done before the stripes of a newer key move.
			q, resumed = new(first), false
			continue
		}
		if cmp.Or(cmp.Compare(a.Next.Ino, q.Ino), cmp.Compare(a.Next.End, q.Index), cmp.Compare(a.Next.Off, q.Off)) <= 0 {
			return cfs.Errorf("relocate", cfs.BadRequest, "the listing makes no progress at inode %d", uint64(q.Ino))
		}
		q.Ino, q.Index, q.Off = a.Next.Ino, a.Next.End, a.Next.Off
	}
}

// page relocates rows, a few stripes at a time. It stops only if the cluster is full or ctx ends.
func (p *relocator) page(ctx context.Context, rows []cfs.ExtentRow) error {
	var order []cfs.StripeRef
	byStripe := map[cfs.StripeRef][]cfs.ExtentRow{}
	for _, row := range rows {
		ref := cfs.StripeRef{PG: row.Extent.PG, Stripe: row.Extent.Stripe}
		if byStripe[ref] == nil {
			order = append(order, ref)
		}
		byStripe[ref] = append(byStripe[ref], row)
	}
	workers, stop := errgroup.WithContext(ctx)
	workers.SetLimit(restripeWorkers)
	for _, ref := range order {
		if stop.Err() != nil {
			break
		}
		workers.Go(func() error { return p.counted(ctx, byStripe[ref][0].Ino, p.stripe(ctx, ref, byStripe[ref])) })
	}
	if err := workers.Wait(); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return ctxsync.Error(ctx, "relocate")
	}
	return nil
}

// stripe points rows at a copy of their stripe. It makes the copy unless this pass already has.
func (p *relocator) stripe(ctx context.Context, ref cfs.StripeRef, rows []cfs.ExtentRow) error {
	s := p.mover.Sessions.Current()
	p.copiesMu.Lock()
	to, known := p.copies.Get(ref, maxCopies)
	p.copiesMu.Unlock()
	var err error
	if !known {
		to, err = p.copy(ctx, s, rows[0])
		defer s.SettleStripes(to.pieces)
	}
	for batch := range slices.Chunk(rows, relocateOps) {
		if err != nil {
			break
		}
		relocations := make([]cfs.Op, len(batch))
		for i, row := range batch {
			relocations[i] = ops.Relocate{Ino: row.Ino, Map: row.Map, Rows: []cfs.Extent{row.Extent}, Copy: to.pieces, Epochs: to.epochs}.Op()
		}
		err = p.mover.Submit(ctx, s, relocations...)
	}
	p.copiesMu.Lock()
	defer p.copiesMu.Unlock()
	if err != nil {
		p.copies.Delete(ref)
		return err
	}
	p.copies.Put(ref, to, maxCopies)
	p.rows += len(rows)
	return nil
}

// copy is copyExtents for the whole stripe of a row.
func (p *relocator) copy(ctx context.Context, s *session.Session, row cfs.ExtentRow) (stripeCopy, error) {
	whole := row.Extent
	whole.Off, whole.StripeOff, whole.Len = 0, 0, uint64(whole.StripeLen)
	return p.copyExtents(ctx, s, []cfs.Extent{whole}, whole.Len)
}

// copyExtents writes the bytes of extents as new stripes. After an error, the result lists the
// pieces that were already written.
func (r *Worker) copyExtents(ctx context.Context, s *session.Session, extents []cfs.Extent, size uint64) (to stripeCopy, err error) {
	if size > maxBuffer {
		return to, cfs.Errorf("relocate", cfs.BadRequest, "stripe %v has an invalid length of %d", extents[0].Stripe, size)
	}
	m, w := r.mover, &rewrite{n: int(size)}
	buf, err := m.Alloc(ctx, w.n)
	if err != nil {
		return to, err
	}
	defer buf.Free()
	if err := r.pace.take(ctx, w.n); err != nil {
		return to, err
	}
	if err := m.Read(ctx, extents, buf.Bytes); err != nil {
		return to, err
	}
	if to.pieces, to.epochs, err = m.putWindow(ctx, s, w, buf.Bytes, &r.pace); err == nil {
		m.Stats.Windows.Add(1)
		m.Stats.Bytes.Add(size)
	}
	return to, err
}
