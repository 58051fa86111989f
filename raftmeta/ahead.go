package raftmeta

import (
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/raftmeta/lease"
)

// maxAheadInline bounds the inline bytes that come with another inode's answer.
const maxAheadInline = 512 << 10

// ahead opens what the session of a query may open next, so that who reads one file after the other asks once for many. It
// waits for nobody and has nobody told: an inode that another session owns, changes or writes to is left out.
func (l *leases) ahead(q *cfs.Query, next []cfs.Ino) (opened []cfs.Opened, err error) {
	grants, marks := make([]lease.Grant, len(next)), make([]uint64, len(next))
	l.mu.Lock()
	for n, i := range next {
		mark, ok := l.t.OpenQuietly(q.Session, i)
		if marks[n] = mark; ok {
			l.t.Register(&grants[n], q.Session, q.Epoch, l.now(), lease.Key{Kind: lease.Attr, Ino: i})
		}
	}
	l.mu.Unlock()
	var of []int   // the grant of each that is opened
	var none []int // of those that are not there
	err = l.n.state.view(func(v kv.View) error {
		inline := 0
		for n, i := range next {
			if !grants[n].Made() {
				continue
			}
			a, err := fsm.Read(v, &cfs.Query{Kind: cfs.QueryExtents, Ino: i, End: math.MaxUint64, Limit: cfs.MaxAheadExtents, Cred: q.Cred})
			if err != nil {
				return err
			}
			if a.Kind == cfs.Stale {
				none = append(none, n)
				continue
			}
			if a.Attr.Owner, err = fsm.Owner(v, &a.Attr); err != nil {
				return err
			}
			for i := range a.Extents {
				inline += len(a.Extents[i].Inline)
			}
			if inline > maxAheadInline {
				return nil
			}
			if a.Kind == cfs.KindOK && !a.More && (a.Attr.Owner == 0 || a.Attr.Owner == q.Session) {
				opened, of = append(opened, cfs.Opened{Attr: a.Attr, Extents: a.Extents}), append(of, n)
			}
		}
		return nil
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	leased := opened[:0]
	for k, n := range of {
		if err == nil && !l.over() && l.t.Tell(&grants[n]) {
			opened[k].Kept = q.KeepAhead && l.t.KeepQuietly(q.Session, next[n])
			leased = append(leased, opened[k])
		}
	}
	for _, n := range none {
		l.t.Unopened(q.Session, next[n], marks[n])
	}
	for n := range grants {
		l.t.Withdraw(&grants[n]) // what was told stays
	}
	return leased, err
}
