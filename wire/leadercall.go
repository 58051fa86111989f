package wire

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
)

// LeaderCall is [Leader.Call] in steps, for a caller that can block its thread briefly. The first
// attempt uses a serial connection if one is idle; see [SerialCall].
type LeaderCall struct {
	leader *Leader
	serial SerialCall
	sent   bool // on a serial connection
}

// Start begins a call and never blocks. The caller must call Wait, possibly on another goroutine.
func (l *Leader) Start(ctx context.Context, op Op, req, resp proto.Message) *LeaderCall {
	k := &LeaderCall{leader: l}
	k.serial = SerialCall{Pool: l.cfg.Pool, Addr: l.Addr(), Op: op, Req: req, Resp: resp}
	if l.cfg.Connect == nil {
		k.serial.Start(ctx)
		k.sent = !k.serial.start.IsZero()
	}
	return k
}

// Poll waits for up to timeout, and reports whether the call has succeeded. If so, the response is
// valid and Wait returns at once.
func (k *LeaderCall) Poll(timeout time.Duration) bool {
	return k.serial.Poll(timeout) && k.serial.err == nil
}

// Wait completes the call, and returns what [Leader.Call] does.
func (k *LeaderCall) Wait(ctx context.Context) (unsure bool, err error) {
	s := &k.serial
	if s.replied && s.err == nil {
		return false, nil
	}
	q := leaderRequest{op: s.Op, req: s.Req, resp: s.Resp}
	if k.sent {
		q.started = s
	}
	unsure, err = k.leader.call(ctx, q)
	return unsure || k.sent && !s.replied, err
}
