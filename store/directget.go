package store

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxDirectGet bounds the gets that BeginRead takes, because their replies are copied.
const maxDirectGet = 256 << 10

// BeginRead implements wire.DirectReader. It leaves all errors and all waits to Serve.
func (s *Store) BeginRead(ctx context.Context, r *wire.Request) *wire.DirectRead {
	var req wirepb.GetShard
	if r.Decode(&req) != nil || req.Len == 0 || req.Len > maxDirectGet {
		return nil
	}
	key, err := keyFromPB(req.Key)
	d, n, began := s.find(cfs.DeviceID(req.Device)), int(req.Len), time.Now()
	if err != nil || d == nil || !s.mayRead(r.Peer, key.Stripe, req.Ticket) || !d.tryEnter(n) {
		return nil
	}
	buf := s.cfg.Arena.TryGet(n)
	if buf == nil {
		d.leave(n)
		return nil
	}
	get, ok := d.log.BeginGet(key, req.Off, buf)
	if !ok {
		buf.Release()
		d.leave(n)
		return nil
	}
	return &wire.DirectRead{File: get.File, Off: get.Off, P: buf.Bytes(), End: func(ok bool) wire.Response {
		get.End(ok)
		if d.leave(n); !ok {
			buf.Release()
			return wire.Response{}
		}
		optrace.From(ctx).Since(optrace.Device, began)
		s.cfg.Metrics.observe(opGet, time.Since(began), n, nil)
		return wire.Response{Body: &wirepb.GetShardReply{Crcs: get.CRCs}, Payload: [][]byte{buf.Bytes()}, Done: buf.Release}
	}}
}

// tryEnter is like enter, but returns false if the device is busy or may be hanging.
func (d *device) tryEnter(n int) bool {
	if d.log.Silent() > silent || !d.reads.TryAcquire(int64(n)) {
		return false
	}
	d.inside.Add(1)
	return true
}
