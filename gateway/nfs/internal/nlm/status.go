package nlm

import (
	"context"
	"strings"
	"time"

	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/xdr"
)

// The RPC program of the status monitor.
const (
	StatusProgram = 100024
	StatusVersion = 1
)

const procStat, procNotify = 1, 6

const (
	// sessionCheck is how often the server checks that its session, and so its locks, still exist.
	sessionCheck = 500 * time.Millisecond
	// notifyTimeout is how long a client is called before it is taken to be gone. It is shorter
	// than idlePeerTimeout. The pause between attempts doubles up to maxNotifyPause.
	notifyTimeout                  = 15 * time.Minute
	minNotifyPause, maxNotifyPause = 250 * time.Millisecond, 30 * time.Second
)

// Status returns the rpc.Handler of the status monitor.
func (s *Server) Status() rpc.Handler { return rpc.HandlerFunc(s.serveStatus) }

func (s *Server) serveStatus(ctx context.Context, c *rpc.Call) error {
	if !s.nsm.Has(c.Proc) {
		return rpc.ErrProcUnavail
	}
	op := s.nsm.Begin(contact.Detach(ctx), c.Proc) // A notification releases locks.
	defer op.End("", nil)
	switch c.Proc {
	case procStat:
		c.Args.Opaque(maxObject)
		c.Reply.Uint32(0) // success
		c.Reply.Uint32(s.monitor.current().state)
	case procNotify:
		name, newState := c.Args.String(maxObject), c.Args.Uint32()
		if c.Args.Err() == nil && s.cfg.Exports.Table().Admits(c.From) {
			s.release(op, func(h host, state uint32) bool {
				return h.addr == c.From.Addr() && sameHost(h.name, name) && state != newState
			})
		}
	}
	return c.Args.Err()
}

// sameHost reports whether two names are equal, or one is the other with a domain. A client's
// kernel and its status monitor may differ in that.
func sameHost(a, b string) bool {
	a, b = strings.ToLower(a)+".", strings.ToLower(b)+"."
	return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
}

// Start notifies the recorded clients, and does so again whenever locks are lost. The clients
// must be able to reach the server by then.
func (s *Server) Start() {
	session, stop := s.cfg.Session(), s.notifyAll()
	s.wg.Go(func() {
		defer func() { stop() }()
		for swept := time.Now(); ctxtime.Sleep(s.ctx, sessionCheck) == nil; {
			var err error
			now, ownerLost := s.cfg.Session(), s.locks.lost.Swap(false)
			if now != session || ownerLost {
				stop()
				err = s.monitor.advance(s.ctx)
				session, stop = now, s.notifyAll()
			} else if time.Since(swept) > idlePeerTimeout {
				err = s.monitor.sweep(s.ctx, s.locks.peers(), swept)
				swept = time.Now()
			}
			if err != nil {
				s.cfg.Logger.Warn("cannot update the NFS lock records", "err", err)
			}
		}
	})
}

// notifyAll starts to tell the monitored clients that they must reclaim their locks.
func (s *Server) notifyAll() (stop context.CancelFunc) {
	ctx, stop := context.WithTimeout(s.ctx, notifyTimeout)
	now := s.monitor.current()
	for _, p := range now.peers {
		s.wg.Go(func() { s.notify(ctx, p, now.state) })
	}
	return stop
}

func (s *Server) notify(ctx context.Context, p peer, state uint32) {
	var args xdr.Writer
	args.String(p.server.WithZone("").String())
	args.Uint32(state)
	for pause := minNotifyPause; ; pause = min(2*pause, maxNotifyPause) {
		_, _, err := s.call(ctx, p, StatusProgram, StatusVersion, procNotify, args.B)
		if err == nil {
			return
		}
		if ctxtime.Sleep(ctx, pause) != nil {
			if ctx.Err() == context.DeadlineExceeded {
				s.cfg.Logger.Warn("cannot notify an NFSv3 client to reclaim its locks", "client", p.client, "err", err)
			}
			return
		}
	}
}
