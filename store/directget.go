package store

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/wire"
)

// maxDirectGet bounds the gets that BeginRead takes, because their replies are copied.
const maxDirectGet = wire.MaxVectorBytes

// directGet is a get whose device reads the server's read loop makes.
type directGet struct {
	wire.DirectRead
	store *Store
	trace *optrace.Op
	began time.Time
	parts []directPart
	reply getReply
}

// directPart is a range of a directGet.
type directPart struct {
	index  int // in the request
	device *device
	buf    *iopath.Buf
	get    nvme.DirectGet
}

// BeginRead implements wire.DirectReader. It leaves all errors and all waits to Serve. For a
// vectored get it skips the ranges that would fail or wait, unless all would.
func (s *Store) BeginRead(ctx context.Context, r *wire.Request) *wire.DirectRead {
	var few [8]shardRange
	ranges, total, err := decodeGet(r, few[:0])
	if err != nil || total > maxDirectGet {
		return nil
	}
	g := &directGet{store: s, trace: optrace.From(ctx), began: time.Now(), parts: make([]directPart, 0, len(ranges))}
	for i := range ranges {
		if s.mayRead(r.Peer, ranges[i].key.Stripe, ranges[i].ticket) {
			g.begin(i, &ranges[i])
		}
	}
	if len(g.parts) == 0 {
		return nil
	}
	g.End = g.end
	return &g.DirectRead
}

// begin adds the device reads of a range, unless it would fail or wait.
func (g *directGet) begin(index int, r *shardRange) {
	p, n := directPart{index: index, device: g.store.find(cfs.DeviceID(r.device))}, int(r.len)
	if p.device == nil || !p.device.tryEnter(n) {
		return
	}
	ok := false
	if p.buf = g.store.cfg.Arena.TryGet(n); p.buf != nil {
		if p.get, ok = p.device.log.StartGet(r.key, r.off, p.buf); !ok {
			p.buf.Release()
		}
	}
	if !ok {
		p.device.leave(n)
		return
	}
	if len(g.parts) == 0 {
		g.File, g.Off, g.P = p.get.File, p.get.Off, p.buf.Bytes()
	} else {
		g.More = append(g.More, wire.FileRead{File: p.get.File, Off: p.get.Off, P: p.buf.Bytes()})
	}
	if p.get.Header != nil {
		g.More = append(g.More, wire.FileRead{File: p.get.File, Off: p.get.HeaderOff, P: p.get.Header})
	}
	g.parts = append(g.parts, p)
}

func (g *directGet) end(ok bool) wire.Response {
	g.reply.payload = make([][]byte, 0, len(g.parts))
	for i := range g.parts {
		p := &g.parts[i]
		p.get.End(ok)
		if p.device.leave(len(p.buf.Bytes())); ok && p.get.CRCs != nil {
			g.reply.add(p.index, p.buf.Bytes(), p.get.CRCs)
		}
	}
	if g.reply.bytes == 0 {
		g.release()
		return wire.Response{}
	}
	g.trace.Since(optrace.Device, g.began)
	g.store.cfg.Metrics.observe(opGet, time.Since(g.began), g.reply.bytes, nil)
	return wire.Response{Body: &g.reply.body, Payload: g.reply.payload, Done: g.release}
}

func (g *directGet) release() {
	for i := range g.parts {
		g.parts[i].buf.Release()
	}
}

// tryEnter is like enter, but returns false if the device is busy or may be hanging.
func (d *device) tryEnter(n int) bool {
	if d.log.Silent() > silent || !d.reads.TryAcquire(int64(n)) {
		return false
	}
	d.inside.Add(1)
	return true
}
