package restripe

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/client/internal/stripeio"
)

const (
	// MaxWindowRows bounds the extents of a window. A later pass handles the rest.
	MaxWindowRows = 16 << 10
	// maxWindowReads bounds the extents of a window that are read at a time.
	maxWindowReads = 64
	// maxSwapExtents bounds the extents that one swap names, old and new.
	maxSwapExtents = cfs.MaxCommandExtents
	// stepTimeout bounds the read and the write of a window. A later pass retries it.
	stepTimeout = 30 * time.Second
)

// span is the range [off, end) of a file.
type span struct{ off, end uint64 }

// rewrite is the plan for the data of old within [lo, hi).
type rewrite struct {
	ino    cfs.Ino
	lo, hi uint64
	old    []cfs.Extent // the whole extents with data that overlap it, in order
	runs   []span       // the ranges that they cover, merged
	n      int          // bytes in the runs
	inline bool         // the data stays inline
}

// span returns the part of an extent that is rewritten.
func (w *rewrite) span(x *cfs.Extent) span { return span{max(x.Off, w.lo), min(x.End(), w.hi)} }

// rewriteWindow writes the data of a window as few stripes, and swaps them for the old extents. It
// returns the bytes moved, or 0 if there is nothing to gain. Holes and unwritten extents stay.
func (m *Mover) rewriteWindow(ctx context.Context, win cfs.Window, p *pace) (bytes uint64, err error) {
	if win.Off >= win.End || win.End-win.Off > maxBuffer {
		return 0, cfs.Errorf("restripe", cfs.BadRequest, "invalid range [%d, %d) of inode %d", win.Off, win.End, uint64(win.Ino))
	}
	// A window is at most one full stripe of the layout that it was listed under. In a narrower
	// layout it may take more space than it does now, so it has to be judged again.
	if win.End-win.Off > uint64(m.Sessions.Maps.Current().StripeBytes()) {
		return 0, cfs.Errorf("restripe", cfs.Conflict, "the layout has narrowed since the range was listed")
	}
	w, buf, err := m.readWindow(ctx, win, p, false)
	if errors.Is(err, stripeio.ErrShardMissing) { // fetch the extents again, in case it was freed
		w, buf, err = m.readWindow(ctx, win, p, true)
	}
	if err != nil || w == nil {
		return 0, err
	}
	defer buf.Free()
	s := m.Sessions.Current()
	packed, epochs, err := m.putWindow(ctx, s, w, buf.Bytes, p)
	defer s.SettleStripes(packed)
	if err == nil {
		err = m.swapUnchanged(ctx, s, w, unpack(w.runs, packed), epochs)
	}
	if err != nil {
		return 0, err
	}
	return uint64(w.n), nil
}

// readWindow plans a window and reads its data, packed. It returns nil if there is nothing to do.
// If confirmed is set, missing shards are reconstructed.
func (m *Mover) readWindow(ctx context.Context, win cfs.Window, p *pace, confirmed bool) (*rewrite, *Buffer, error) {
	rows, hi, _, err := m.windowRows(ctx, win)
	if err != nil {
		return nil, nil, err
	}
	w := planRewrite(win.Ino, rows, win.Off, hi, m.Sessions.InlineFull.Load())
	if w.n == 0 || w.isOptimal(m.Sessions.Maps.Current()) {
		return nil, nil, nil
	}
	buf, err := m.Alloc(ctx, w.n)
	if err != nil {
		return nil, nil, err
	}
	if err = p.take(ctx, w.n); err == nil {
		err = m.readRewrite(ctx, w, buf.Bytes, confirmed)
	}
	if err != nil {
		buf.Free()
		return nil, nil, err
	}
	return w, buf, nil
}

// windowRows fetches the extents that overlap a window. They are complete up to hi.
func (m *Mover) windowRows(ctx context.Context, win cfs.Window) (rows []cfs.Extent, hi uint64, volume cfs.VolumeID, err error) {
	for at := win.Off; ; {
		a, err := m.Query(ctx, &cfs.Query{Kind: cfs.QueryExtents, Ino: win.Ino, Off: at, End: win.End})
		if err != nil {
			return nil, 0, 0, err
		}
		for i := range a.Extents {
			x := &a.Extents[i]
			if x.End() <= at || x.Off >= win.End || at > win.Off && x.Off < at {
				return nil, 0, 0, cfs.Errorf("restripe", cfs.Conflict, "the extents changed while they were being listed")
			}
			at = x.End()
		}
		rows = append(rows, a.Extents...)
		switch {
		case !a.More:
			return rows, win.End, a.Attr.Volume, nil
		case len(a.Extents) == 0:
			return nil, 0, 0, cfs.Errorf("restripe", cfs.BadRequest, "the extent listing makes no progress at offset %d", at)
		case len(rows) >= MaxWindowRows:
			return rows, min(at, win.End), a.Attr.Volume, nil
		}
	}
}

// planRewrite selects the extents to rewrite. If little data is split over many adjacent inline
// extents, they are merged and stay inline. Otherwise the data moves to stripes.
func planRewrite(ino cfs.Ino, rows []cfs.Extent, lo, hi uint64, inlineFull bool) *rewrite {
	w := &rewrite{ino: ino, lo: lo, hi: hi}
	stay := !inlineFull
	for _, x := range rows {
		if x.Kind == cfs.ExtentStripe || x.Kind == cfs.ExtentInline {
			w.add(x)
			stay = stay && x.Kind == cfs.ExtentInline
		}
	}
	if !stay || w.n > cfs.MaxInline || len(w.old) <= cfs.ManyExtents || len(w.old) == len(w.runs) {
		return w
	}
	merged := &rewrite{ino: ino, lo: lo, hi: hi, inline: true}
	for i, j := 0, 0; i < len(w.old); i = j {
		for j = i + 1; j < len(w.old) && w.old[j].Off == w.old[j-1].End(); j++ {
		}
		if j-i > 1 { // a single extent would not change
			for _, x := range w.old[i:j] {
				merged.add(x)
			}
		}
	}
	return merged
}

func (w *rewrite) add(x cfs.Extent) {
	s := w.span(&x)
	w.old = append(w.old, x)
	w.n += int(s.end - s.off)
	if last := len(w.runs) - 1; last >= 0 && w.runs[last].end == s.off {
		w.runs[last].end = s.end
		return
	}
	w.runs = append(w.runs, s)
}

// isOptimal reports whether the data already fills one stripe of the right geometry in a writable
// group.
func (w *rewrite) isOptimal(l *stripeio.Layout) bool {
	if w.inline || len(w.old) != len(w.runs) {
		return false
	}
	first := &w.old[0]
	for i := range w.old {
		x := &w.old[i]
		if x.Kind != cfs.ExtentStripe || x.Stripe != first.Stripe || x.StripeLen != uint32(w.n) {
			return false
		}
	}
	g := l.Group(first.PG)
	return g != nil && g.Writable && g.Geometry == l.Geometry(w.n)
}

// putWindow turns packed data into one inline extent or into stripes, whose Off is the offset in
// buf. Unlike a writer, it fails rather than use a narrower group. After an error it still returns
// what it has written.
func (m *Mover) putWindow(ctx context.Context, s *session.Session, w *rewrite, buf []byte, p *pace) (packed []cfs.Extent, epochs []cfs.PGEpoch, err error) {
	if w.inline {
		return []cfs.Extent{{Len: uint64(w.n), Kind: cfs.ExtentInline, Inline: buf[:w.n]}}, nil, nil
	}
	for at := 0; at < w.n; {
		g := m.Sessions.Maps.Current().Geometry(w.n - at)
		raw := int(g.ShardSize(uint32(min(w.n-at, int(g.MaxData()))))) * g.Total()
		if err := p.take(ctx, raw); err != nil {
			return packed, epochs, err
		}
		err := withTimeout(ctx, func(ctx context.Context) error {
			x, epoch, err := m.Put(ctx, m.Stripes.PutPreferred, s, buf[at:], w.n-at)
			if err != nil {
				return err
			}
			x.Off = uint64(at)
			packed, epochs = append(packed, x), append(epochs, epoch)
			if l := m.Sessions.Maps.Current(); l.Group(x.PG) == nil || l.Group(x.PG).Geometry != l.Geometry(w.n-at) {
				return cfs.Errorf("restripe", cfs.Unavailable, "no %v placement group is writable", l.Geometry(w.n-at))
			}
			at += int(x.Len)
			return nil
		})
		if err != nil {
			return packed, epochs, err
		}
	}
	return packed, epochs, nil
}

// unpack maps packed extents back to the file ranges in runs.
func unpack(runs []span, packed []cfs.Extent) []cfs.Extent {
	var out []cfs.Extent
	at := packed[0].Off
	for _, r := range runs {
		for off := r.off; off < r.end; {
			n := min(r.end-off, packed[0].End()-at)
			x := packed[0].Slice(at, at+n)
			x.Off = off
			out = append(out, x)
			off, at = off+n, at+n
			if at == packed[0].End() {
				packed = packed[1:]
			}
		}
	}
	return out
}
