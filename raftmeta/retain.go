package raftmeta

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/raftmeta/lease"
)

// retain answers cfs.QueryRetain. It waits for nobody: all clients send it after an election, and
// writers wait for them. A file that another session is changing, or may change, is left out.
func (l *leases) retain(q *cfs.Query) (*cfs.Answer, error) {
	// Registering first means that a change either precedes the read, or recalls the lease.
	grants := make([]lease.Grant, len(q.Inos))
	l.mu.Lock()
	l.t.AdoptEarly(q.Session, q.Epoch, l.now())
	for i, ino := range q.Inos {
		l.t.Register(&grants[i], q.Session, q.Epoch, l.now(), lease.Key{Kind: lease.Attr, Ino: ino})
	}
	l.mu.Unlock()

	attrs := make([]cfs.Attr, len(q.Inos))
	err := l.n.state.view(func(v kv.View) error {
		for i, ino := range q.Inos {
			a, err := fsm.Read(v, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: ino})
			if err != nil {
				return err
			}
			owner, err := fsm.Owner(v, &a.Attr)
			if err != nil {
				return err
			}
			if a.Kind == cfs.KindOK && (owner == 0 || owner == q.Session) {
				attrs[i] = a.Attr
			}
		}
		return nil
	})

	a := &cfs.Answer{}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range grants {
		if err == nil && attrs[i].IsRegular() && !l.over() && l.t.Tell(&grants[i]) {
			a.Ahead = append(a.Ahead, cfs.Opened{Attr: attrs[i]})
		}
		l.t.Withdraw(&grants[i])
	}
	return a, err
}
