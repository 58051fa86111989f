package nlm

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/vfs"
)

// maxHoldings bounds the pairs of a process and a file that it has locked, at about 500 bytes each.
// The cluster bounds the number of ranges.
const maxHoldings = 1 << 16

// host is a client machine. Several may share an address.
type host struct {
	addr netip.Addr
	name string
}

// holdingKey identifies a process and a file.
type holdingKey struct {
	host host
	pid  uint32
	ino  cfs.Ino
}

func (k holdingKey) owner() uint64 {
	return vfs.LockOwner([]byte("nlm"), k.host.addr.AsSlice(), []byte(k.host.name), binary.BigEndian.AppendUint32(nil, k.pid))
}

// holding is what a process has locked in a file.
type holding struct {
	export  *export.Export // of the latest request
	peer    peer
	state   uint32        // the host's NSM state
	session cfs.SessionID // in which the ranges were locked
	ranges  []cfs.Lock    // disjoint, and never modified in place
}

// lockTable records the locks of clients. A range is added after the cluster has locked it, and
// removed before the cluster unlocks it. If the two overlap, the table errs towards too much.
type lockTable struct {
	mu       sync.Mutex
	holdings map[holdingKey]*holding
	// lost is set from the loss of an owner's locks until the clients are notified.
	lost atomic.Bool
}

// OwnerLost makes the clients reclaim their locks, because another client of the cluster has taken
// those of one owner. Only that owner's reclaim fails, which is the one way in which NLM can report
// it.
func (s *Server) OwnerLost(ino cfs.Ino, owner uint64) {
	t := &s.locks
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.holdings, func(k holdingKey, _ *holding) bool { return k.ino == ino && k.owner() == owner })
	t.lost.Store(true)
}

// held returns the ranges that a request's process holds in the current session, and whether the
// table has room for more.
func (t *lockTable) held(r *request) (ranges []cfs.Lock, hasRoom bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.holdings[r.holdingKey]
	if h != nil && h.session == r.file.FS.Session() {
		ranges = h.ranges
	}
	return ranges, h != nil || len(t.holdings) < maxHoldings
}

// set records that a process has set l in a session. With cfs.LockNone it removes the range.
func (t *lockTable) set(r *request, l cfs.Lock, session cfs.SessionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.holdings[r.holdingKey]
	if h == nil || h.session != session {
		h = &holding{peer: r.peer, session: session}
	}
	h.export, h.ranges = r.file.Export, without(h.ranges, l)
	if l.Type != cfs.LockNone {
		h.ranges, h.state = merged(h.ranges, l), r.state
	}
	if t.holdings[r.holdingKey] = h; len(h.ranges) == 0 {
		delete(t.holdings, r.holdingKey)
	}
}

// exportOf returns the export through which a process has locked a file, or nil.
func (t *lockTable) exportOf(k holdingKey) *export.Export {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.holdings[k]; h != nil {
		return h.export
	}
	return nil
}

// take removes and returns the holdings that match.
func (t *lockTable) take(match func(h host, state uint32) bool) map[holdingKey]*holding {
	t.mu.Lock()
	defer t.mu.Unlock()
	taken := map[holdingKey]*holding{}
	for k, h := range t.holdings {
		if match(k.host, h.state) {
			taken[k] = h
			delete(t.holdings, k)
		}
	}
	return taken
}

// peers returns the clients that hold locks.
func (t *lockTable) peers() map[peer]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	peers := map[peer]bool{}
	for _, h := range t.holdings {
		peers[h.peer] = true
	}
	return peers
}

// without returns a copy of ranges from which the bytes of l are removed.
func without(ranges []cfs.Lock, l cfs.Lock) (left []cfs.Lock) {
	for _, r := range ranges {
		if r.End < l.Start || l.End < r.Start {
			left = append(left, r)
		} else {
			left = append(left, r.Without(&l)...)
		}
	}
	return left
}

// merged adds l to ranges that it does not overlap, and joins it with its neighbors of equal type.
func merged(ranges []cfs.Lock, l cfs.Lock) []cfs.Lock {
	ranges = slices.DeleteFunc(ranges, func(r cfs.Lock) bool {
		if r.Type != l.Type || r.End+1 != l.Start && l.End+1 != r.Start {
			return false
		}
		l.Start, l.End = min(l.Start, r.Start), max(l.End, r.End)
		return true
	})
	return append(ranges, l)
}

// lock serves LOCK.
func (s *Server) lock(ctx context.Context, r *request) (status, error) {
	held, hasRoom := s.locks.held(r)
	if !hasRoom {
		return noLocks, nil
	}
	if r.monitored {
		if err := s.monitor.add(ctx, r.peer); nfsstat.Of(err) == nfsstat.ErrDelay {
			return retryLater, nil
		} else if err != nil {
			s.cfg.Logger.Warn("cannot record an NLM client", "client", r.peer.client, "err", err)
			return noLocks, nil
		}
	}
	if r.reclaim { // A client does not repeat a reclaim that fails.
		return granted, s.reclaim(contact.Detach(ctx), r, held)
	}
	if err := contact.Check(ctx); err != nil {
		return failed, err
	}
	if st, ok := s.poll(r); ok {
		return st, nil
	}
	err := s.setLock(ctx, r, r.lock)
	if r.block && errors.Is(err, cfs.Locked) {
		return s.wait(r), nil
	}
	return granted, err
}

func (s *Server) setLock(ctx context.Context, r *request, l cfs.Lock) error {
	session, err := inOneSession(r.file.FS.Session, func() error { return r.file.FS.SetLock(ctx, r.cred, r.ino, l, false) })
	if err == nil {
		s.locks.set(r, l, session)
	}
	return err
}

// inOneSession repeats a successful request until the gateway's session is the same before and
// after it, and returns that session. A lock that was recorded for a later session than the one
// that got it could be reclaimed although it has been lost.
func inOneSession(current func() cfs.SessionID, request func() error) (cfs.SessionID, error) {
	for {
		session := current()
		if err := request(); err != nil || current() == session {
			return session, err
		}
	}
}

func (s *Server) reclaim(ctx context.Context, r *request, held []cfs.Lock) error {
	l := r.lock
	covers := func(h cfs.Lock) bool { return h.Type == l.Type && h.Start <= l.Start && l.End <= h.End }
	// A request may have recorded its lock just after OwnerLost, so the table alone is not enough.
	if slices.ContainsFunc(held, covers) && s.cfg.Holds(r.ino, l.Kind, l.Owner) {
		return nil // The client was notified twice, or because of another owner.
	}
	session, err := inOneSession(r.file.FS.Session, func() error { return r.file.FS.ReclaimLock(ctx, r.cred, r.ino, l) })
	if err != nil {
		s.monitor.warnings.Do(func() {
			s.cfg.Logger.Warn("an NFSv3 client has lost a lock", "client", r.peer.client, "ino", uint64(r.ino), "err", err)
		})
		return cfs.E("reclaim lock", cfs.NoLease, err)
	}
	s.locks.set(r, l, session)
	return nil
}

// unlock unlocks the range of l.
func (s *Server) unlock(ctx context.Context, r *request, l cfs.Lock) error {
	before, _ := s.locks.held(r)
	session := r.file.FS.Session()
	l.Type = cfs.LockNone
	s.locks.set(r, l, session)
	err := r.file.FS.SetLock(ctx, r.cred, r.ino, l, false)
	switch cfs.KindOf(err) {
	case cfs.KindOK, cfs.NoSession, cfs.Stale, cfs.NotFound: // The lock is gone in any case.
		return nil
	}
	for _, held := range before {
		s.locks.set(r, held, session)
	}
	return err
}

// restore undoes a granted request, given the ranges that the process held before it.
func (s *Server) restore(ctx context.Context, r *request, before []cfs.Lock) (err error) {
	added := []cfs.Lock{r.lock}
	for _, old := range before {
		added = without(added, old)
		old.Start, old.End = max(old.Start, r.lock.Start), min(old.End, r.lock.End)
		if old.Start <= old.End && old.Type != r.lock.Type {
			err = errors.Join(err, s.setLock(ctx, r, old))
		}
	}
	for _, l := range added {
		err = errors.Join(err, s.unlock(ctx, r, l))
	}
	return err
}

// release cancels the blocked requests and releases the locks of the hosts that match.
func (s *Server) release(ctx context.Context, match func(h host, state uint32) bool) {
	for _, w := range s.abandon(match) {
		<-w.settled
	}
	for k, h := range s.locks.take(match) {
		if err := h.export.FS.ReleaseLocks(ctx, k.ino, k.owner()); err != nil {
			s.cfg.Logger.Warn("cannot release the locks of a restarted client", "client", k.host.addr, "ino", uint64(k.ino), "err", err)
		}
	}
}
