package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/ratelimit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Current clients pace themselves. A server holds them only to a multiple of their limits, which
// allows for parity, read-ahead and the delay with which sessions get their shares.
const (
	opsSlack, bytesSlack = 2, 4
	opsBurst, bytesBurst = 256, 64 << 20

	// A request that would wait longer is refused after refusalDelay. That frees the connection for
	// heartbeats.
	maxOpsBacklog, maxBytesBacklog = 250 * time.Millisecond, time.Minute
	refusalDelay                   = 100 * time.Millisecond
)

// class is a kind of request that has a bucket of its own.
type class int

const (
	classOps class = iota
	// classWriteBack is separate because other clients may be waiting for a lease.
	classWriteBack
	classBytes
)

// throttle enforces one rate limit on one server.
type throttle [classBytes + 1]ratelimit.Bucket

// withLimit sets the rates of t, or of a new throttle if t is nil.
func (t *throttle) withLimit(l *wirepb.RateLimit) *throttle {
	if t == nil {
		t = &throttle{classOps: {Burst: opsBurst}, classWriteBack: {Burst: opsBurst}, classBytes: {Burst: bytesBurst}}
	}
	t[classOps].SetRate(l.GetOps())
	t[classWriteBack].SetRate(l.GetOps())
	t[classBytes].SetRate(l.GetBytes())
	return t
}

// throttles are those of a peer's grant and of its key.
type throttles [2]*throttle

// serve delays a request as the limits demand, and passes it to next. The request holds no buffer
// while it waits.
func (ts throttles) serve(ctx context.Context, r *wire.Request, next func(context.Context, *wire.Request) (wire.Response, error)) (resp wire.Response, err error) {
	cost, class := costOf(r)
	var buckets []*ratelimit.Bucket
	for _, t := range ts {
		if t == nil || cost == 0 {
			continue
		}
		b, limit := &t[class], maxOpsBacklog
		if class == classBytes {
			limit = maxBytesBacklog
		}
		if buckets = append(buckets, b); b.Backlog() > limit {
			releasePayload(r)
			ctxtime.Sleep(ctx, refusalDelay)
			return resp, cfs.Errorf(r.Op.String(), cfs.Overloaded, "the client exceeds its rate limit")
		}
	}
	served := r.Payload != nil
	if served {
		resp, err = next(ctx, r)
		releasePayload(r)
	}
	for _, b := range buckets {
		err = cmp.Or(err, b.Wait(ctx, cost))
	}
	if served || err != nil {
		return resp, err
	}
	return next(ctx, r)
}

func releasePayload(r *wire.Request) {
	if p := r.Take(); p != nil {
		p.Release()
	}
}

// costOf returns the operations or the bytes that a request counts as. Those that keep a session
// alive are free.
func costOf(r *wire.Request) (cost float64, c class) {
	slack := float64(bytesSlack)
	var get wirepb.GetShard
	switch {
	case r.Op == wire.OpCommand && writesBack(r):
		cost, c, slack = 1, classWriteBack, opsSlack
	case r.Op == wire.OpCommand || r.Op == wire.OpQuery:
		cost, slack = 1, opsSlack
	case r.Op == wire.OpGetShard && r.Decode(&get) == nil:
		cost, c = float64(min(wire.GetBytes(&get), cfs.MaxShardSize)), classBytes
	case r.Payload != nil:
		cost, c = float64(len(r.Payload.Bytes())), classBytes
	}
	if r.Peer.Levels.Max >= cfs.LevelTenants {
		cost /= slack
	}
	return cost, c
}

// writesBack reports whether a command commits buffered changes or returns a lease.
func writesBack(r *wire.Request) bool {
	var m wirepb.Command
	if r.Decode(&m) != nil {
		return false
	}
	c, err := wire.CommandFromPB(&m)
	return err == nil && slices.ContainsFunc(c.Ops, func(op cfs.Op) bool {
		return op.IsWriteBack() || op.Kind == cfs.OpSurrender || op.Kind == cfs.OpSetRangeHolder
	})
}
