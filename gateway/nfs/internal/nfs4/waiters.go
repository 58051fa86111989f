package nfs4

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/state"
	"github.com/claudefs/claudefs/internal/xdr"
	"github.com/claudefs/claudefs/vfs"
)

const (
	// maxLockWaiters bounds the denied locks that the server watches. A client that is not notified
	// still gets its lock, because it polls.
	maxLockWaiters = 1024
	// waiterTTL is how long a lock is watched after the client's last attempt. Linux tries every 30 s.
	waiterTTL = 45 * time.Second
)

type waiterKey struct {
	ino   cfs.Ino
	owner uint64
}

// lockWaiter is a lock owner that gets CB_NOTIFY_LOCK when its lock may be free.
type lockWaiter struct {
	client  *state.Client
	fs      *vfs.FS
	lock    cfs.Lock
	args    []byte // of the callback
	expires time.Time
}

// lockWaiters is the set of waiters. The server polls the cluster for them, because the lock in the
// way may belong to a mount or to another gateway.
type lockWaiters struct {
	wake chan struct{}

	mu      sync.Mutex
	waiting map[waiterKey]*lockWaiter
}

// poke starts a poll, because a lock has been released.
func (ws *lockWaiters) poke() {
	select {
	case ws.wake <- struct{}{}:
	default:
	}
}

func (ws *lockWaiters) remove(l *state.Lock) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	delete(ws.waiting, waiterKey{l.Ino, l.Owner})
}

// finish removes w, unless a newer request of the same owner has replaced it.
func (ws *lockWaiters) finish(key waiterKey, w *lockWaiter) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.waiting[key] == w {
		delete(ws.waiting, key)
	}
}

func (c *compound) addWaiter(l *state.Lock, want cfs.Lock) {
	var args xdr.Writer
	args.Opaque(c.appendHandle(nil, &c.current))
	args.Uint64(c.client.ID)
	args.Opaque(l.Name)
	ws, key := &c.waiters, waiterKey{l.Ino, l.Owner}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if len(ws.waiting) < maxLockWaiters || ws.waiting[key] != nil {
		ws.waiting[key] = &lockWaiter{c.client, c.current.FS.Preauthorized(), want, args.B, c.cfg.Now().Add(waiterTTL)}
	}
}

// notifyWaiters notifies the waiters whose locks no longer conflict.
func (s *Server) notifyWaiters() {
	s.waiters.mu.Lock()
	waiting := maps.Clone(s.waiters.waiting)
	s.waiters.mu.Unlock()
	for key, w := range waiting {
		if s.cfg.Now().After(w.expires) {
			s.waiters.finish(key, w)
			continue
		}
		if conflict, err := w.fs.TestLock(s.ctx, cfs.Cred{}, key.ino, w.lock); err == nil && conflict.Type != cfs.LockNone {
			continue
		}
		s.waiters.finish(key, w)
		s.wg.Go(func() {
			ctx, cancel := context.WithTimeout(s.ctx, s.lease)
			defer cancel()
			if _, err := s.callback(ctx, w.client, proto.CBNotifyLock, w.args); err != nil {
				s.cfg.Logger.Debug("failed to notify an NFSv4 client of a free lock", "err", err)
			}
		})
	}
}
