package nfscmd

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

// addressPoll is how often a gateway with a service looks for its floating address.
const addressPoll = 250 * time.Millisecond

var (
	errFenced       = errors.New("another gateway has taken the service; this one stays passive until the floating address has left and returned")
	errSessionEnded = errors.New("the gateway's session has ended")
	errNoCluster    = errors.New("the standby gateway cannot reach the cluster")
)

// serviceInstance is a running server that holds a service.
type serviceInstance interface {
	server
	// Lost is closed when its session has ended.
	Lost() <-chan struct{}
}

// failover runs a server while this machine has a service's floating address. The arrival of the
// address promotes the gateway, and so does a start with it. A gateway that has been fenced fails
// its health probe, so that keepalived takes the address away and makes it a standby again.
type failover struct {
	hasAddress func() (bool, error)
	// start takes the service as client.Client.TakeService does, and starts a server. It returns
	// the session that took the service, also if the server then fails to start.
	start     func(ctx context.Context, exports exportList, from cfs.SessionID) (serviceInstance, cfs.SessionID, error)
	inContact func() bool // of a standby
	log       *slog.Logger

	stop context.CancelFunc
	done chan struct{}
	// health is the probe of a promoted gateway, and nil for a standby.
	health atomic.Pointer[func() error]
	// closeErr is the error of the server that Close has stopped. Close reads it after done.
	closeErr error

	mu      sync.Mutex // held while a server starts, stops or reloads
	exports exportList
	active  serviceInstance // or nil
}

// begin starts to follow the address, until Close.
func (f *failover) begin() {
	ctx, stop := context.WithCancel(context.Background())
	f.stop, f.done = stop, make(chan struct{})
	go func() {
		defer close(f.done)
		for f.awaitAddress(ctx, true) {
			f.log.Info("this machine has the floating address; taking the service")
			promoted, demote := context.WithCancel(ctx)
			var serving sync.WaitGroup
			var err error
			serving.Go(func() { err = f.serve(promoted) })
			if f.awaitAddress(ctx, false) {
				f.log.Info("the floating address has left this machine; the gateway is a standby")
			}
			demote()
			serving.Wait()
			if ctx.Err() != nil {
				f.closeErr = err
			}
			f.health.Store(nil)
		}
	}()
}

// awaitAddress waits until the address is present or absent. It returns false if ctx ends first.
func (f *failover) awaitAddress(ctx context.Context, present bool) bool {
	for warned := false; ctx.Err() == nil; ctxtime.Sleep(ctx, addressPoll) {
		has, err := f.hasAddress()
		if err == nil && has == present {
			return true
		}
		if err != nil && !warned {
			f.log.Warn("cannot list this machine's addresses; retrying", "err", err)
			warned = true
		}
	}
	return false
}

// serve holds the service until ctx ends, or until another gateway has taken it. If ctx ends while
// a server runs, serve returns the error of its shutdown.
func (f *failover) serve(ctx context.Context) error {
	var last cfs.SessionID
	for lastCause := ""; ctx.Err() == nil; {
		s, err := f.startServer(ctx, &last)
		switch {
		case err == nil:
			f.health.Store(new(s.Healthy))
			select {
			case <-s.Lost():
				// The session may only have expired. The next attempt fails if it was fenced.
				f.log.Warn("the gateway's session has ended; stopping the server")
				f.health.Store(new(func() error { return errSessionEnded }))
				_ = f.stopServer(ctx) // It logs the error.
			case <-ctx.Done():
				return f.stopServer(ctx)
			}
		case cfs.KindOf(err) == cfs.Conflict:
			f.log.Error("the gateway is fenced", "err", errFenced)
			f.health.Store(new(func() error { return errFenced }))
			return nil
		case ctx.Err() == nil:
			if cause := err.Error(); cause != lastCause {
				f.log.Warn("cannot start the NFS gateway; retrying", "err", err)
				lastCause = cause
			}
			f.health.Store(new(func() error { return err }))
			ctxtime.Sleep(ctx, retryInterval)
		}
	}
	return nil
}

// startServer starts a server. last is the session that has held the service since the promotion,
// or 0. Only the first attempt may fence another gateway.
func (f *failover) startServer(ctx context.Context, last *cfs.SessionID) (serviceInstance, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	f.mu.Lock()
	defer f.mu.Unlock()
	s, session, err := f.start(ctx, f.exports, *last)
	if session != 0 {
		*last = session
	}
	if err == nil {
		f.active = s
	}
	return s, err
}

func (f *failover) stopServer(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), keepCloseTimeout)
	defer cancel()
	f.mu.Lock()
	defer f.mu.Unlock()
	err := f.active.Close(ctx)
	if err != nil {
		f.log.Warn("the NFS gateway did not stop cleanly; clients send uncommitted writes again", "err", err)
	}
	f.active = nil
	return err
}

// SetExports implements server.
func (f *failover) SetExports(ctx context.Context, exports exportList) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.active != nil {
		if err := f.active.SetExports(ctx, exports); err != nil {
			return err
		}
	}
	f.exports = exports
	return nil
}

// Healthy implements server. A standby is healthy if it could take over.
func (f *failover) Healthy() error {
	if probe := f.health.Load(); probe != nil {
		return (*probe)()
	}
	if !f.inContact() {
		return errNoCluster
	}
	return nil
}

// Close implements server.
func (f *failover) Close(context.Context) error {
	f.stop()
	<-f.done
	return f.closeErr
}

// isLocalAddress reports whether an interface of this machine has an address. Binding a socket
// would not tell, because machines with floating addresses often set ip_nonlocal_bind.
func isLocalAddress(addr netip.Addr) (bool, error) {
	local, err := net.InterfaceAddrs()
	return slices.ContainsFunc(local, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr().Unmap() == addr.Unmap().WithZone("")
	}), err
}
