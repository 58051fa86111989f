package raftmeta

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/planted"
	"github.com/claudefs/claudefs/internal/stride"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/raftmeta/lease"
)

// inheritRanges records the range leases that earlier leaders may have granted.
func (l *leases) inheritRanges(r fsm.Reader, open []fsm.Session) error {
	for _, s := range open {
		files, err := fsm.RangedFiles(r, s.ID)
		if err != nil {
			return err
		}
		for _, i := range files {
			l.t.Ranges.Inherit(s.ID, i)
		}
	}
	return nil
}

// leaseRange answers cfs.QueryLeaseRange.
func (l *leases) leaseRange(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	p := stride.Pattern{Off: q.Off, End: q.End, Len: q.RecordLen, Stride: q.Stride}
	if !p.Valid() {
		return nil, cfs.Errorf("lease range", cfs.BadRequest, "invalid range %+v", p)
	}
	a, allowed := &cfs.Answer{}, false
	read := func(v kv.View) (err error) {
		a.Attr, allowed, err = fsm.MayLeaseRange(v, q.Session, q.Ino)
		return err
	}
	if err := l.n.state.view(read); err != nil || !allowed || !l.n.Map().Settings.BufferSharedWrites {
		return a, err
	}
	end, err := l.grantRange(ctx, q, p)
	if err == nil {
		err = l.n.state.view(read) // Only now does the lease protect the size and the mode.
	}
	if allowed && !l.over() {
		a.Next.End = end
	}
	return a, err
}

// grantRange recalls other sessions' read leases on a file, and leases as much of p as is free.
func (l *leases) grantRange(ctx context.Context, q *cfs.Query, p stride.Pattern) (end uint64, err error) {
	if err := l.settle(ctx); err != nil {
		return 0, err
	}
	var c lease.Change
	l.mu.Lock()
	l.t.Begin(&c, q.Session, false, []lease.Key{{Kind: lease.Attr, Ino: q.Ino}}, l.now())
	l.mu.Unlock()
	err = l.wait(ctx, q.Session, &c.Wait, c.Leave)
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.t.End(&c)
	if err != nil {
		return 0, err
	}
	return l.t.Ranges.Grant(&c, q.Ino, p, l.now()), nil
}

// claimRangesLocked recalls the range leases that conflict with a command. Renames, links and
// unlinks conflict with none, because a holder's commit may be queued behind one. It may release
// the lock between operations.
func (ch *change) claimRangesLocked() {
	ranges, id, now := &ch.l.t.Ranges, ch.cmd.Session, ch.l.now()
	for i := range ch.cmd.Ops {
		ch.l.mu.yield()
		switch op := &ch.cmd.Ops[i]; {
		case op.Mask == cfs.SetRelatime:
		case ch.cmd.Absence == 0 && (op.Lease || op.Kind == cfs.OpWrite && op.Flags&cfs.WriteRanged != 0):
		case op.Kind == cfs.OpWrite && !ops.IsAppend(op) && op.Attr.Size == 0:
			ranges.Claim(&ch.Wait, id, op.Ino, op.Extents, now)
		case op.Kind == cfs.OpWrite:
			ranges.Claim(&ch.Wait, id, op.Ino, nil, now)
		case op.Kind == cfs.OpSetAttr, op.Kind == cfs.OpSetXattr, op.Kind == cfs.OpMerge:
			ranges.Claim(&ch.Wait, 0, op.Ino, nil, now) // Its own leases rely on the size and mode too.
		}
	}
}

func returnsRanges(op cfs.Op) bool {
	return op.Kind == cfs.OpSetRangeHolder && !ops.AsRangeHolder(&op).Holds
}

// seeRanges finds the files in an answer whose size or data may be buffered under other sessions'
// range leases. A listing omits their attributes.
func (s *asked) seeRanges() {
	if s.q.Kind == cfs.QueryGetXattr || s.q.Kind == cfs.QueryListXattr || planted.Is(planted.RangeIgnored) {
		return
	}
	s.l.mu.Lock()
	defer s.l.mu.Unlock()
	hidden := func(a *cfs.Attr) bool {
		return a != nil && a.IsRegular() && s.l.t.Ranges.MayHide(&s.wait, s.q.Session, a.Ino, s.rangeClock)
	}
	if hidden(&s.a.Attr) {
		s.owned = append(s.owned, owned{ino: s.a.Attr.Ino, kind: lease.Range})
	}
	for i := range s.a.Entries {
		if e := &s.a.Entries[i]; hidden(e.Attr) {
			e.Attr, e.NoXattrs = nil, false
		}
	}
}
