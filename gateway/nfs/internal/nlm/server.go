package nlm

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/observe"
	"github.com/claudefs/claudefs/gateway/nfs/internal/portmap"
	"github.com/claudefs/claudefs/gateway/nfs/internal/records"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/xdr"
)

// The RPC program of the lock manager.
const (
	Program = 100021
	Version = 4
)

// Procedures 1 to 5 also have a message form, which has no results, and a form in which the
// receiver of the message calls back with them.
const (
	procNull = iota
	procTest
	procLock
	procCancel
	procUnlock
	procGranted

	asMessage, asResult = 5, 10

	procUnmonitoredLock = 22
	procFreeAll         = 23
)

var procNames = []string{
	"null", "test", "lock", "cancel", "unlock",
	procTest + asMessage: "test_msg", "lock_msg", "cancel_msg", "unlock_msg",
	procGranted + asResult: "granted_res", procUnmonitoredLock: "nm_lock", procFreeAll: "free_all",
}

// Operations returns the names of the procedures, by number.
func Operations() []string { return slices.Clone(procNames) }

// status is an nlm4_stats.
type status uint32

const (
	granted status = iota
	denied
	noLocks
	blocked
	retryLater // NLM4_DENIED_GRACE_PERIOD, after which a client repeats its request
	deadlock
	readOnly
	staleHandle
	tooBig
	failed
)

// statusNames are for metrics, in which a conflict is not an error.
var statusNames = [...]string{noLocks: "nolocks", retryLater: "delay", deadlock: "deadlock", readOnly: "rofs", staleHandle: "stale", tooBig: "fbig", failed: "failed"}

const (
	// maxObject bounds a cookie, handle or owner, and maxHostName a caller's name.
	maxObject, maxHostName = 1024, 255
	// maxResultCalls bounds the results of messages that are being sent.
	maxResultCalls = 256
	// callTimeout bounds a call to a client, including the query of its portmapper.
	callTimeout = 10 * time.Second
)

// Config configures a Server.
type Config struct {
	Exports *export.Registry
	Session func() cfs.SessionID // returns the current session with the cluster
	// Holds reports whether an owner still has a lock on a file in that session.
	Holds    func(cfs.Ino, cfs.LockKind, uint64) bool
	RPC      *rpc.Server // makes the calls to clients
	Observer *observe.Observer
	// StateDir holds the clients to notify after a restart. If it is empty, none is notified.
	StateDir string
	// Records, if set, holds them instead.
	Records *records.Set
	// PortmapPort is the port of the clients' portmappers. Zero means portmap.Port.
	PortmapPort uint16
	Logger      *slog.Logger
}

// Server is the rpc.Handler of the lock manager.
type Server struct {
	cfg      Config
	nlm, nsm *observe.Protocol
	monitor  *monitor
	locks    lockTable

	ctx         context.Context // of background work
	cancel      context.CancelFunc
	wg          sync.WaitGroup
	resultCalls chan struct{}

	mu      sync.Mutex
	waiters map[waiterKey]*waiter
}

// New returns a Server. ctx bounds only the call. The caller closes it after the RPC server.
func New(ctx context.Context, cfg Config) (*Server, error) {
	m, err := openMonitor(ctx, newMonitorStore(&cfg))
	if err != nil {
		return nil, cfs.E("open the NFS lock records", cfs.KindOf(err), err)
	}
	s := &Server{
		cfg: cfg, monitor: m, locks: lockTable{holdings: map[holdingKey]*holding{}},
		nlm:     cfg.Observer.Protocol("nlm", procNames),
		nsm:     cfg.Observer.Protocol("nsm", []string{procNull: "null", procStat: "stat", procNotify: "notify"}),
		waiters: map[waiterKey]*waiter{}, resultCalls: make(chan struct{}, maxResultCalls),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

// Close stops the background work. It releases no lock and keeps the records of clients.
func (s *Server) Close() {
	s.cancel()
	s.wg.Wait()
}

// request is a decoded TEST, LOCK, CANCEL or UNLOCK.
type request struct {
	holdingKey
	peer           peer
	file           export.Object
	cred           cfs.Cred
	lock           cfs.Lock
	block, reclaim bool
	monitored      bool
	state          uint32 // the host's NSM state
	encoded        []byte // the nlm4_lock, for a callback
}

// ServeRPC implements rpc.Handler.
func (s *Server) ServeRPC(ctx context.Context, c *rpc.Call) error {
	if !s.nlm.Has(c.Proc) {
		return rpc.ErrProcUnavail
	}
	// Only these can ask for a retry. The others release locks, or their caller need not stay
	// connected.
	if c.Proc != procTest && c.Proc != procLock && c.Proc != procUnmonitoredLock {
		ctx = contact.Detach(ctx)
	}
	op := s.nlm.Begin(ctx, c.Proc)
	var st status
	var cause error
	switch c.Proc {
	case procNull, procGranted + asResult:
	case procFreeAll:
		if name, _ := c.Args.String(maxHostName), c.Args.Uint32(); c.Args.Err() == nil && s.cfg.Exports.Table().Admits(c.From) {
			s.release(op, func(h host, _ uint32) bool { return h == host{c.From.Addr(), name} })
		}
	case procTest, procLock, procCancel, procUnlock:
		st, cause = s.serve(op, c, c.Proc)
	case procUnmonitoredLock:
		st, cause = s.serve(op, c, procLock)
	default:
		proc := c.Proc - asMessage
		if st, cause = s.serve(op, c, proc); c.Args.Err() == nil {
			s.sendResults(c, proc+asResult)
		}
	}
	op.End(statusNames[st], cause)
	return c.Args.Err()
}

// serve executes a request and writes its results.
func (s *Server) serve(op *observe.Op, c *rpc.Call, proc uint32) (status, error) {
	c.Reply.Opaque(c.Args.Opaque(maxObject)) // the cookie
	r, err := s.decode(c, proc)
	st, holder := granted, cfs.Lock{}
	if err == nil {
		op.Trace(r.ino)
		switch proc {
		case procTest:
			if holder, err = r.file.FS.TestLock(op, r.cred, r.ino, r.lock); holder.Type != cfs.LockNone {
				st = denied
			}
		case procLock:
			st, err = s.lock(op, r)
		case procCancel:
			s.cancelWait(r)
		case procUnlock:
			err = s.unlock(op, r, r.lock)
		}
	}
	if err != nil {
		st = statusOf(err)
	}
	if st == failed && (errors.Is(err, contact.ErrLost) || nfsstat.Of(err) == nfsstat.ErrDelay && op.Err() != nil) {
		st = retryLater
	}
	if c.Reply.Uint32(uint32(st)); proc == procTest && st == denied {
		putHolder(&c.Reply, holder)
	}
	return st, err
}

func (s *Server) decode(c *rpc.Call, proc uint32) (_ *request, err error) {
	in := &c.Args
	r := &request{peer: peer{c.From.Addr(), c.To.Addr()}, monitored: c.Proc != procUnmonitoredLock}
	if proc == procLock || proc == procCancel {
		r.block = in.Bool() && r.monitored
	}
	if proc != procUnlock {
		if r.lock.Type = cfs.LockRead; in.Bool() {
			r.lock.Type = cfs.LockWrite
		}
	}
	rest := in.Rest()
	r.host = host{c.From.Addr(), in.String(maxHostName)}
	handle := in.Opaque(maxObject)
	in.Opaque(maxObject) // The owner's handle adds nothing to the host and process.
	r.pid = in.Uint32()
	offset, length := in.Uint64(), in.Uint64()
	r.encoded = slices.Clone(rest[:len(rest)-len(in.Rest())])
	if proc == procLock {
		r.reclaim, r.state = in.Bool(), in.Uint32()
	}
	if err := in.Err(); err != nil {
		return nil, err
	}
	// A mount's locks end at the largest off_t, so no range may lie beyond it.
	if offset > math.MaxInt64 {
		return nil, cfs.TooLarge
	}
	r.lock.Start, r.lock.End = offset, math.MaxInt64
	if length != 0 && length <= math.MaxInt64-offset {
		r.lock.End = offset + length - 1
	}
	r.lock.Kind, r.lock.Owner, r.lock.PID, r.lock.Flock = cfs.LockPosix, r.owner(), r.pid, r.lock.CoversFile()
	r.file, err = s.cfg.Exports.Table().Resolve(handle, c.From)
	if r.ino = r.file.Ino; err != nil {
		if r.file.Export = s.formerExport(r, proc); r.file.Export == nil || !r.file.Admits(c.From) {
			return nil, err
		}
	}
	r.cred = r.file.Cred(c.Caller())
	return r, nil
}

// formerExport returns the export of the lock or wait that a request ends, or nil. A client that
// has lost its access must still be able to end those, because they block other clients.
func (s *Server) formerExport(r *request, proc uint32) *export.Export {
	switch proc {
	case procUnlock:
		return s.locks.exportOf(r.holdingKey)
	case procCancel:
		if w := s.findWaiter(r); w != nil {
			return w.file.Export
		}
	}
	return nil
}

// putHolder writes an nlm4_holder.
func putHolder(w *xdr.Writer, l cfs.Lock) {
	w.Bool(l.Type == cfs.LockWrite)
	w.Uint32(l.PID)
	w.Opaque(nil)
	w.Uint64(l.Start)
	if l.End >= math.MaxInt64 {
		w.Uint64(0)
	} else {
		w.Uint64(l.End - l.Start + 1)
	}
}

var kindStatus = map[cfs.Kind]status{
	cfs.KindOK: granted, cfs.Locked: denied, cfs.NoLease: denied, cfs.TooManyLocks: noLocks, cfs.Deadlock: deadlock,
	cfs.ReadOnly: readOnly, cfs.Stale: staleHandle, cfs.NotFound: staleHandle, cfs.TooLarge: tooBig,
}

func statusOf(err error) status {
	if errors.Is(err, export.ErrBadHandle) || errors.Is(err, export.ErrNotExported) {
		return staleHandle
	}
	if st, ok := kindStatus[cfs.KindOf(err)]; ok {
		return st
	}
	return failed
}

// sendResults moves the results of a message from its reply into a call to the client. If they are
// lost, the client repeats the message.
func (s *Server) sendResults(c *rpc.Call, proc uint32) {
	to, results := peer{c.From.Addr(), c.To.Addr()}, slices.Clone(c.Reply.B[rpc.ReplyHeaderBytes:])
	c.Reply.Truncate(rpc.ReplyHeaderBytes)
	if !s.cfg.Exports.Table().Admits(c.From) {
		return
	}
	select {
	case s.resultCalls <- struct{}{}:
		s.wg.Go(func() {
			defer func() { <-s.resultCalls }()
			if _, _, err := s.call(s.ctx, to, Program, Version, proc, results); err != nil {
				s.cfg.Logger.Debug("no reply to the results of an NLM message", "client", to.client, "err", err)
			}
		})
	default:
	}
}

// call calls a program on a client, from the address by which the client knows this server. sent
// reports whether the call may have arrived.
func (s *Server) call(ctx context.Context, to peer, prog, vers, proc uint32, args []byte) (results []byte, sent bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	portmapper := netip.AddrPortFrom(to.client, cmp.Or(s.cfg.PortmapPort, portmap.Port))
	conn, err := portmap.Dial(ctx, s.cfg.RPC, to.server, portmapper, prog, vers)
	if err != nil {
		return nil, false, err
	}
	defer conn.Close()
	results, err = conn.Call(ctx, prog, vers, proc, rpc.Cred{Flavor: rpc.AuthSys, Machine: to.server.String()}, args)
	return results, true, err
}
