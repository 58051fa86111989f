package stream

import (
	"context"
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/spans"
)

// transfer finds or makes local copies of the bytes in lists of extents. Call add for each list,
// and then start. Once nothing is pending, finish makes the lists name the copies. The caller must
// call release.
type transfer struct {
	c   *copier
	ctx context.Context

	lists   []extentList
	fetches []*fetch
	users   map[*fetch]cfs.Ino // the first file that needs each
	landed  int                // fetches that are known to have succeeded
	created []*fetch           // until start
	filling map[cfs.StripeRef]*fetch
	reuses  bool // it names stripes that were committed before
	copies  bool // it needs bytes that the site did not have
}

// extentList is a list to replace, and what it becomes.
type extentList struct {
	xs    *[]cfs.Extent
	parts []part
}

// part is an extent whose bytes are at an offset of a fetch. Without a fetch, it stays as it is.
type part struct {
	cfs.Extent
	fetch *fetch
	at    uint64
}

// wanted is a list of the peer's extents.
type wanted struct {
	ino     cfs.Ino
	xs      *[]cfs.Extent
	origins origins
	// base, if set, is the version of the local file, whose bytes may be the same.
	base *cfs.Version
}

func (c *copier) newTransfer(ctx context.Context) *transfer {
	return &transfer{c: c, ctx: ctx, users: map[*fetch]cfs.Ino{}, filling: map[cfs.StripeRef]*fetch{}}
}

func (t *transfer) use(f *fetch, i cfs.Ino) *fetch {
	if _, ok := t.users[f]; !ok {
		t.users[f], t.fetches = i, append(t.fetches, f)
		f.users++
	}
	return f
}

func (t *transfer) newFetch(i cfs.Ino) *fetch {
	f := t.use(t.c.newFetch(t.ctx), i)
	t.created, t.copies = append(t.created, f), true
	return f
}

// take appends an extent to a fetch, and returns its part.
func (f *fetch) take(x cfs.Extent) part {
	p := part{x, f, f.size}
	x.Off, f.size = f.size, f.size+x.Len
	f.extents = append(f.extents, x)
	return p
}

// addInline moves the inline bytes of a list, which fits one command, to a stripe.
func (t *transfer) addInline(i cfs.Ino, xs *[]cfs.Extent) {
	var f *fetch
	list := extentList{xs: xs}
	for _, x := range *xs {
		p := part{Extent: x}
		if x.Kind == cfs.ExtentInline {
			if f == nil || f.size+x.Len > client.MaxPut {
				f = t.newFetch(i)
			}
			p = f.take(x)
		}
		list.parts = append(list.parts, p)
	}
	t.lists = append(t.lists, list)
}

// add plans the copy of a list. Bytes that the site has, or is already fetching, are shared.
func (t *transfer) add(local fsm.Replica, w wanted) {
	list := extentList{xs: w.xs}
	for _, x := range *w.xs {
		if !inStripe(x) {
			list.parts = append(list.parts, part{Extent: x})
			continue
		}
		for _, p := range w.origins.trace(1-local.Site(), &x) {
			from := uint64(p.OriginOff)
			for s := range t.c.locate(local, p.Origin).Cover(from, from+uint64(p.Len)) {
				off := x.Off + uint64(p.Off) + s.Off - from
				list.parts = append(list.parts, t.resolve(local, &w, x.Slice(off, off+s.End-s.Off), p.Origin, s))
			}
		}
	}
	t.lists = append(t.lists, list)
}

// locate returns the parts of an origin that are stored here or being fetched, by their offset in
// the origin.
func (c *copier) locate(local fsm.Replica, o repl.Origin) (have spans.Map[*part]) {
	for _, x := range slices.Backward(local.Copies(o)) {
		have.Set(x.Off, x.End(), &part{Extent: x})
	}
	for _, f := range c.byOrigin[o] {
		for _, p := range f.origins {
			if off := uint64(p.OriginOff); p.Origin == o && (!f.isDone() || f.err == nil) {
				have.Set(off, off+uint64(p.Len), &part{cfs.Extent{Off: off}, f, uint64(p.Off)})
			}
		}
	}
	return have
}

// resolve returns the part for an extent of the peer, which is a span of an origin.
func (t *transfer) resolve(local fsm.Replica, w *wanted, x cfs.Extent, o repl.Origin, s spans.Span[*part]) part {
	var similar []cfs.Extent
	switch have := s.Value; {
	case have == nil:
		similar = sameRange(local, w, &x)
	case have.fetch != nil:
		t.copies = true
		return part{x, t.use(have.fetch, w.ino), have.at + s.Off - have.Off}
	default:
		similar = []cfs.Extent{have.Slice(s.Off, s.End)}
		// Log entries that a site has lost may have deleted the shards, so it compares the bytes.
		if similar[0].Off, t.reuses = 0, true; !local.HasLostWrites() {
			f := t.use(t.c.newFetch(t.ctx), w.ino)
			f.local = similar
			close(f.done)
			return part{x, f, 0}
		}
	}
	f := t.filling[stripeOf(&x)]
	if f == nil || similar != nil || len(f.extents) == maxReadExtents || f.size+x.Len > client.MaxPut {
		f = t.newFetch(w.ino)
		if f.similar = similar; similar == nil {
			t.filling[stripeOf(&x)] = f
		}
	}
	f.origins = repl.AppendPiece(f.origins, repl.Piece{Off: uint32(f.size), Len: uint32(x.Len), Origin: o, OriginOff: uint32(s.Off)})
	if !slices.Contains(t.c.byOrigin[o], f) {
		t.c.byOrigin[o] = append(t.c.byOrigin[o], f)
	}
	return f.take(x)
}

// An extent of the peer is compared with the local file's bytes if it has at least leastCompared
// bytes, and they are in at most maxCompared extents here.
const (
	leastCompared = 64 << 10
	maxCompared   = 4
)

// sameRange returns the local file's extents in the range of x, counted from its start, if they
// are worth comparing. A sync then copies only what has changed, even if the origins are unknown.
func sameRange(local fsm.Replica, w *wanted, x *cfs.Extent) (parts []cfs.Extent) {
	if w.base == nil || x.Len < leastCompared {
		return nil
	}
	mine, _, _ := local.Extents(w.ino, *w.base, x.Off, maxCompared)
	at := x.Off
	for _, l := range mine {
		if l.Off != at || !inStripe(l) {
			return nil
		}
		at = min(l.End(), x.End())
		l = l.Slice(l.Off, at)
		l.Off -= x.Off
		if parts = append(parts, l); at == x.End() {
			return parts
		}
	}
	return nil
}

// start ends the calls of add.
func (t *transfer) start() {
	t.c.dispatch(0, t.created...)
	t.created, t.filling = nil, nil
}

// pending returns a channel to wait for, or nil if the transfer has succeeded or failed.
func (t *transfer) pending() <-chan struct{} {
	for ; t.landed < len(t.fetches); t.landed++ {
		if f := t.fetches[t.landed]; !f.isDone() {
			return f.done
		} else if f.err != nil {
			break
		}
	}
	return nil
}

// err returns why a transfer has failed, if it has.
func (t *transfer) err() error {
	if t.pending() != nil || t.landed == len(t.fetches) {
		return nil
	}
	f := t.fetches[t.landed]
	if errors.Is(f.err, cfs.NoSpace) && !fromPeer(f.err) {
		return &fullError{ino: t.users[f], drops: f.drops}
	}
	return blame(t.users[f], f.err)
}

// finish replaces the lists of a transfer that has succeeded.
func (t *transfer) finish() {
	for _, list := range t.lists {
		var out []cfs.Extent
		for _, p := range list.parts {
			if p.fetch == nil {
				out = append(out, p.Extent)
				continue
			}
			for _, l := range p.fetch.local {
				if off, end := max(l.Off, p.at), min(l.End(), p.at+p.Len); off < end {
					l = l.Slice(off, end)
					l.Off += p.Off - p.at
					out = appendExtent(out, l)
				}
			}
		}
		*list.xs = out
	}
}

// appendExtent appends a stripe extent, or extends the last one if x continues it.
func appendExtent(xs []cfs.Extent, x cfs.Extent) []cfs.Extent {
	if n := len(xs) - 1; n >= 0 && xs[n].End() == x.Off && stripeOf(&xs[n]) == stripeOf(&x) && xs[n].StripeOff+uint32(xs[n].Len) == x.StripeOff {
		xs[n].Len += x.Len
		return xs
	}
	return append(xs, x)
}

// release ends a transfer, which may be nil.
func (t *transfer) release() {
	if t == nil {
		return
	}
	for _, f := range slices.Backward(t.fetches) { // Ending an earlier one would start a later one.
		t.c.release(f)
	}
	t.fetches, t.landed = nil, 0
}
