package raftmeta

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/raftmeta/lease"
	"github.com/claudefs/claudefs/wire"
)

// asked is a query of the namespace on its way: its registration, and what it has met.
type asked struct {
	l     *leases
	q     *cfs.Query
	wait  lease.Wait
	grant lease.Grant

	a     *cfs.Answer
	owned []owned // by other sessions, of what the query saw
	since uint64  // changes that had ended when it was read

	rangeClock  uint64
	listedOwned []owned // listed inodes on which other sessions have exclusive leases
}

// namespace answers a query of the namespace, once this node is confirmed to lead: leases are
// registered before the state is read, and what others own exclusively is asked for.
func (l *leases) namespace(ctx context.Context, q *cfs.Query) (a *cfs.Answer, err error) {
	if q.Session == 0 {
		if a, err := l.n.readSnapshot(q); a != nil || err != nil {
			return a, err
		}
	}
	s := &asked{l: l, q: q}
	defer l.cancel(&s.wait)
	opened, err := s.register(ctx)
	if err != nil {
		return nil, err
	}
	defer func() {
		// Where it failed otherwise another open of the session may count on it; if none does, the
		// session says so when it is asked.
		if opened && err == nil && a.Kind == cfs.Stale {
			l.closed(q.Session, q.Ino)
		}
	}()
	if err := s.readRecalling(ctx); err != nil {
		return nil, err
	}
	err = s.seal()
	if s.opens() {
		l.mu.Lock()
		s.a.Shared = s.wait.Shared || l.over() || l.t.Shared(q.Session, q.Ino)
		s.a.Quiet = s.a.Shared && !s.wait.Shared && !l.over() && l.t.Quiet(q.Session, q.Ino)
		l.mu.Unlock()
	}
	if err == nil && q.Session == 0 && s.a.Kind == cfs.KindOK {
		err = l.n.addSnapshotFiles(q, s.a)
	} else if err == nil && s.a.Leased && l.settled.Load() {
		if next := q.Next(s.a); len(next) > 0 {
			s.a.Ahead, err = l.ahead(q, next)
		}
	}
	return s.a, err
}

// readSnapshot answers a query without a session if it sees only inodes in a snapshot, and returns
// nil otherwise. No session can buffer changes to those, so the lease table is not needed.
func (n *Node) readSnapshot(q *cfs.Query) (*cfs.Answer, error) {
	subject := q.Ino
	if q.Kind == cfs.QueryLookup || q.Kind == cfs.QueryReadDir {
		subject = q.Dir
	}
	if !subject.IsSnapshot() || subject.IsSnapshotsDir() || q.Name == ".." {
		return nil, nil
	}
	a, err := n.look(q)
	if err == nil && a.Kind == cfs.KindOK {
		err = n.addSnapshotFiles(q, a)
	}
	return a, err
}

// readRecalling reads the answer, and recalls other sessions' exclusive leases until none is in its way.
func (s *asked) readRecalling(ctx context.Context) error {
	l, recallIdle := s.l, s.q.RecallIdle
	for round := 0; ; round++ {
		if err := s.read(); err != nil {
			return err
		}
		blocked := len(s.owned) > 0 && !s.reported()
		if !blocked && (!recallIdle || len(s.listedOwned) == 0) {
			return nil
		}
		l.mu.Lock()
		l.t.Withdraw(&s.grant) // The holder's commit must not wait for this session.
		l.mu.Unlock()
		var err error
		if round > 1 {
			err = l.pause(ctx)
		}
		switch {
		case err != nil:
		case blocked:
			err = l.recallOwners(ctx, s.q.Session, &s.wait, s.owned, func() bool { return !s.wait.Waiting() })
		default:
			err, recallIdle = s.recallIdle(ctx), false
		}
		if err != nil {
			return err
		}
		s.grant = lease.Grant{}
		l.mu.Lock()
		s.registerLocked()
		l.mu.Unlock()
	}
}

// opens reports that the query says that its session has an inode open from now on.
func (s *asked) opens() bool {
	return s.q.Open && s.q.Kind == cfs.QueryExtents && s.q.Session != 0
}

// keeps reports whether the query makes its session keep an inode (see cfs.Ino.Kept).
func (s *asked) keeps() bool {
	return s.q.Open && s.q.Kind == cfs.QueryGetAttr && s.q.Session != 0
}

// register takes the leases that are known before the state is read, and the inode as open.
func (s *asked) register(ctx context.Context) (opened bool, err error) {
	l, q := s.l, s.q
	if s.opens() { // one of an earlier leader may think that it is alone with the inode
		if err := l.settle(ctx); err != nil {
			return false, err
		}
	}
	for again := s.opens(); again; {
		l.mu.Lock()
		added, more := l.t.Opening(&s.wait, q.Session, q.Ino, q.Write, l.now())
		if opened, again = opened || added, more; q.Passive {
			l.t.SetPassive(q.Session, q.Ino, true)
		}
		l.mu.Unlock()
		if err := l.wait(ctx, q.Session, &s.wait, func() bool { return !s.wait.Waiting() }); err != nil {
			return opened, err
		}
	}
	if s.keeps() {
		if err := s.keep(ctx); err != nil {
			return false, err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.admitQueryLocked(ctx, q); err != nil {
		return opened, err
	}
	s.registerLocked()
	return opened, nil
}

// keep records that the session keeps the inode, after any removal that is under way.
func (s *asked) keep(ctx context.Context) error {
	l, q := s.l, s.q
	for {
		l.mu.Lock()
		kept := l.t.Keep(&s.wait, q.Session, q.Ino, l.now())
		l.mu.Unlock()
		if kept {
			return nil
		}
		if err := l.wait(ctx, q.Session, &s.wait, func() bool { return !s.wait.Waiting() }); err != nil {
			return err
		}
	}
}

func (s *asked) registerLocked() {
	l, q := s.l, s.q
	s.since, s.rangeClock = l.t.Changes(), l.t.Ranges.Clock()
	if q.Session == 0 || q.Epoch == 0 {
		return
	}
	switch q.Kind {
	case cfs.QueryLookup:
		l.t.Register(&s.grant, q.Session, q.Epoch, l.now(), lease.Key{Kind: lease.Name, Ino: q.Dir, Name: q.Name}, lease.Key{Kind: lease.Names, Ino: q.Dir})
	case cfs.QueryReadDir:
		l.t.Register(&s.grant, q.Session, q.Epoch, l.now(), lease.Key{Kind: lease.List, Ino: q.Dir}, lease.Key{Kind: lease.Attr, Ino: q.Dir})
	default:
		l.t.Register(&s.grant, q.Session, q.Epoch, l.now(), lease.Key{Kind: lease.Attr, Ino: q.Ino})
	}
}

// read reads the answer, and who owns what is in it.
func (s *asked) read() error {
	s.owned, s.listedOwned = s.owned[:0], s.listedOwned[:0]
	err := s.l.n.state.view(func(v kv.View) (err error) {
		if s.a, err = fsm.Read(v, s.q); err != nil {
			return err
		}
		kind := lease.Exclusive
		switch s.q.Kind {
		case cfs.QueryLookup:
			if err := s.see(v, &s.a.Dir, lease.Exclusive); err != nil {
				return err
			}
			fallthrough
		case cfs.QueryGetAttr:
			// A report is not enough for a keep: the owner drops its buffered data if it removes the file.
			if s.a.Attr.IsRegular() && !s.keeps() {
				kind = lease.Report
			}
		case cfs.QueryReadDir:
			for i := range s.a.Entries {
				e := &s.a.Entries[i]
				if e.Attr == nil || e.Attr.Owner == 0 || e.Attr.Owner == s.q.Session {
					continue
				}
				owner, err := fsm.Owner(v, e.Attr)
				if err != nil {
					return err
				}
				if e.Attr.Owner = owner; owner != 0 {
					e.Attr, e.NoXattrs = nil, false
					s.listedOwned = append(s.listedOwned, owned{ino: e.Ino, owner: owner})
				}
			}
		}
		return s.see(v, &s.a.Attr, kind)
	})
	if err == nil {
		s.seeRanges()
	}
	return err
}

// see looks whether another session owns an inode of the answer. Owners that are gone are
// not shown.
func (s *asked) see(v kv.View, a *cfs.Attr, kind lease.Kind) (err error) {
	if a.Ino == 0 || a.Owner == 0 || a.Owner == s.q.Session {
		return nil
	}
	if a.Owner, err = fsm.Owner(v, a); a.Owner != 0 {
		s.owned = append(s.owned, owned{a.Ino, a.Owner, kind})
	}
	return err
}

// reported completes the answer by what the owner has said of the one inode that is owned.
func (s *asked) reported() bool {
	r := &s.wait.Report
	if len(s.owned) != 1 || s.owned[0].kind != lease.Report || r.Ino != s.owned[0].ino {
		return false
	}
	if fsm.MustCommit(&s.a.Attr, r) {
		s.owned[0].kind = lease.Exclusive
		return false
	}
	s.a.Attr = *r
	return true
}

// seal settles whether the answer is leased. What became known by reading is registered now;
// where something has changed since, it is read again.
func (s *asked) seal() error {
	l := s.l
	l.mu.Lock()
	later := s.later()
	if len(later) > 0 {
		l.t.Register(&s.grant, s.q.Session, s.q.Epoch, l.now(), later...)
	}
	again := len(later) > 0 && l.t.Changes() != s.since && l.t.Standing(&s.grant)
	s.a.Leased = !again && s.standsLocked()
	l.mu.Unlock()
	if !again {
		return nil
	}
	if err := s.read(); err != nil {
		return err
	}
	s.only(later)
	l.mu.Lock()
	defer l.mu.Unlock()
	s.a.Leased = s.standsLocked()
	return nil
}

// only takes attributes out of the entries of a listing that are not among the registered: they
// were another's when it was read first.
func (s *asked) only(registered []lease.Key) {
	if len(s.a.Entries) == 0 {
		return
	}
	have := make(map[cfs.Ino]bool, len(registered))
	for _, k := range registered {
		have[k.Ino] = true
	}
	for i := range s.a.Entries {
		if e := &s.a.Entries[i]; e.Attr != nil && !have[e.Attr.Ino] {
			e.Attr, e.NoXattrs = nil, false
		}
	}
}

func (s *asked) standsLocked() bool {
	if !s.l.over() && len(s.owned) == 0 && s.sure() && s.l.t.Tell(&s.grant) {
		return true
	}
	s.l.t.Withdraw(&s.grant)
	return false
}

// sure reports that the answer says something that a lease can be of.
func (s *asked) sure() bool {
	if s.q.ExportRoot != 0 || s.a.Attr.Ino.IsSnapshotsDir() {
		return false // No recall covers the snapshots of a directory's ancestors.
	}
	switch s.q.Kind {
	case cfs.QueryLookup:
		return s.a.Dir.Ino != 0 && (s.a.Kind == cfs.KindOK || s.a.Kind == cfs.NotFound)
	case cfs.QueryGetXattr:
		return s.a.Kind == cfs.KindOK || s.a.Kind == cfs.NoAttr
	}
	return s.a.Kind == cfs.KindOK
}

// later are the keys that are known once the answer is there.
func (s *asked) later() (keys []lease.Key) {
	if len(s.owned) > 0 || !s.sure() || !s.l.t.Standing(&s.grant) {
		return nil
	}
	switch {
	case s.q.Kind == cfs.QueryLookup && s.a.Attr.Ino != 0:
		return []lease.Key{{Kind: lease.Attr, Ino: s.a.Attr.Ino}}
	case s.q.Kind == cfs.QueryReadDir && s.q.WithAttrs:
		for i := range s.a.Entries {
			if a := s.a.Entries[i].Attr; a != nil {
				keys = append(keys, lease.Key{Kind: lease.Attr, Ino: a.Ino})
			}
		}
	}
	return keys
}

// restoreName is the name under which "cfs admin snapshot restore" connects.
const restoreName = "cfs admin snapshot restore"

// protectScratch stops an older snapshot restore at a scratch volume, live or in a snapshot. With
// --delete it would delete the files that the snapshot has left out.
func protectScratch(q *cfs.Query, a *cfs.Answer, p *wire.Peer) error {
	if q.Kind == cfs.QueryReadDir && a.Attr.Scratch && p != nil && p.Levels.Max < cfs.LevelPolicies && p.Name == restoreName {
		return cfs.Errorf("", cfs.Unsupported, "version %s cannot restore a tree with a scratch volume: install a newer version", p.Version)
	}
	return nil
}

// exposeSnapshots withholds the lease on the listing of a directory with snapshots from an older
// client, which would conclude from the listing that cfs.SnapshotsDirName does not exist.
func exposeSnapshots(q *cfs.Query, a *cfs.Answer, p *wire.Peer) {
	if q.Kind == cfs.QueryReadDir && a.Attr.HasSnapshots && p != nil && p.Levels.Max < cfs.LevelVolumes {
		a.Leased, a.Ahead = false, nil
	}
}
