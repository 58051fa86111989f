package raftmeta

import (
	"context"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/admission"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// updatesOnlyAtimes reports whether a command is a client's report of the files that it has read.
func updatesOnlyAtimes(c *cfs.Command) bool {
	other := func(op cfs.Op) bool { return op.Kind != cfs.OpSetAttr || op.Mask != cfs.SetRelatime }
	return len(c.Ops) > 0 && !slices.ContainsFunc(c.Ops, other)
}

// atimeFilter keeps redundant access times out of the log. All readers of a file report one, and
// each would recall the leases of all others. The zero value is ready.
type atimeFilter struct {
	mu sync.Mutex
	// inFlight has the inodes whose access time is being proposed. The channel is closed afterwards.
	inFlight map[cfs.Ino]chan struct{}
}

// claim returns the operations that are still due, after any concurrent update of their inodes has
// ended. The caller must call release when it has proposed them.
func (f *atimeFilter) claim(ctx context.Context, log control.Log, ops []cfs.Op) (due []cfs.Op, release func(), err error) {
	for {
		if due, err = dueAtimes(log, ops); err != nil || len(due) == 0 {
			return nil, func() {}, err
		}
		busy, release := f.tryClaim(due)
		if busy == nil { // An update may have ended between the read and the claim.
			due, err = dueAtimes(log, due)
			return due, release, err
		}
		admission.Pause(ctx)
		select {
		case <-busy:
			ops = due
		case <-ctx.Done():
			return nil, func() {}, cfs.E("update access times", cfs.ContextKind(ctx.Err()), ctx.Err())
		}
	}
}

// tryClaim claims the inodes of all operations, or returns the channel of one that is in flight.
func (f *atimeFilter) tryClaim(ops []cfs.Op) (busy <-chan struct{}, release func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range ops {
		if done := f.inFlight[ops[i].Ino]; done != nil {
			return done, nil
		}
	}
	if f.inFlight == nil {
		f.inFlight = map[cfs.Ino]chan struct{}{}
	}
	done := make(chan struct{})
	for i := range ops {
		f.inFlight[ops[i].Ino] = done
	}
	return nil, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		for i := range ops {
			delete(f.inFlight, ops[i].Ino)
		}
		close(done)
	}
}

// dueAtimes returns the operations that may change their inode. That is unknown while a session has
// the inode's exclusive lease.
func dueAtimes(log control.Log, ops []cfs.Op) ([]cfs.Op, error) {
	return control.Read(log, func(r fsm.Reader) (due []cfs.Op, err error) {
		for i := range ops {
			a, err := fsm.Inode(r, ops[i].Ino)
			if err == nil && a.Owner != 0 {
				a.Owner, err = fsm.Owner(r, &a)
			}
			if err != nil {
				return nil, err
			}
			if a.Ino != 0 && (a.Owner != 0 || a.AtimeDue(ops[i].Attr.AtimeNS)) {
				due = append(due, ops[i])
			}
		}
		return due, nil
	})
}

// updateAtimes executes a command for which updatesOnlyAtimes is true. It passes to propose only
// the operations that are due. The others get empty results.
func (ls *leaderState) updateAtimes(ctx context.Context, c *cfs.Command, propose func(*cfs.Command) (*cfs.Reply, error)) (*cfs.Reply, error) {
	if err := ls.confirm(ctx, "command"); err != nil {
		return nil, err
	}
	due, release, err := ls.atimes.claim(ctx, ls.host, c.Ops)
	defer release()
	if err != nil {
		return nil, err
	}
	results := make([]cfs.Result, len(c.Ops))
	if len(due) == 0 {
		if skip, err := ls.mayOmit(c); skip || err != nil {
			return &cfs.Reply{Results: results}, err
		}
	}
	reduced := *c
	reduced.Ops = due
	reply, err := propose(&reduced)
	if err != nil || reply.Kind != cfs.KindOK {
		return reply, err
	}
	// Match by inode, because the reply may be that of an earlier attempt with other operations.
	byIno := make(map[cfs.Ino]cfs.Result, len(reply.Results))
	for _, r := range reply.Results {
		byIno[r.Attr.Ino] = r
	}
	for i := range c.Ops {
		results[i] = byIno[c.Ops[i].Ino]
	}
	return &cfs.Reply{Index: reply.Index, Results: results, Leased: reply.Leased}, nil
}

// mayOmit reports whether a command without any effect of its own can stay out of the log. Its
// client concludes from the reply that the floor has been raised, and that no command below the
// low-water mark can still take effect.
func (ls *leaderState) mayOmit(c *cfs.Command) (bool, error) {
	var from uint64
	ls.sessions.update(c.Session, func(s *liveness) bool {
		from = s.settledBelow
		return true
	})
	ok, err := control.Read(ls.host, func(r fsm.Reader) (bool, error) { return fsm.MarksAreRedundant(r, c, from) })
	if ok && c.Seq == c.LowWater {
		ls.sessions.update(c.Session, func(s *liveness) bool {
			s.settledBelow = max(s.settledBelow, c.Seq+1)
			return true
		})
	}
	return ok, err
}
