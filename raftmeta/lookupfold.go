package raftmeta

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/casefold"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/nameindex"
)

const (
	// maxNameIndexBytes bounds the leader's case-insensitive index: about 3.5 million names.
	maxNameIndexBytes = 256 << 20
	// maxUnindexedNames is the size up to which a directory is searched without the index.
	maxUnindexedNames = 256
)

// newNameIndex returns the case-insensitive index for one term of leadership.
func (ls *leaderState) newNameIndex() *nameindex.Index {
	return nameindex.New(nameindex.Config{
		MaxBytes: maxNameIndexBytes, Done: ls.ended,
		List: func(dir cfs.Ino, after string) ([]string, bool, error) {
			if after == "" {
				ls.cfg.Metrics.nameIndexBuilds.Inc()
			}
			a, err := control.Query(ls.host, &cfs.Query{Kind: cfs.QueryReadDir, Dir: dir, Name: after})
			if err != nil {
				return nil, false, err
			}
			names := make([]string, len(a.Entries))
			for i := range a.Entries {
				names[i] = a.Entries[i].Name
			}
			return names, a.More, nil
		},
	})
}

// lookupFold answers cfs.QueryLookupFold. It begins with the start of a listing, which checks the
// caller's permission and makes other sessions commit their changes to the directory.
func (ls *leaderState) lookupFold(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	first := &cfs.Query{Kind: cfs.QueryReadDir, Dir: q.Dir, Limit: maxUnindexedNames, Session: q.Session, Cred: q.Cred}
	if ls.names.Has(q.Dir) {
		first.Limit = 1
	}
	page, err := ls.leases.namespace(ctx, first)
	if err != nil {
		return nil, err
	}
	a := &cfs.Answer{Kind: page.Kind}
	if page.More {
		dir := nameindex.Dir{Ino: q.Dir}
		if q.Dir.IsSnapshot() { // Its number is reused, and its entries change without a command on it.
			dir.Version = page.Attr.Gen
		}
		a.Names, err = ls.names.Lookup(ctx, dir, q.Name)
	} else {
		for i := range page.Entries {
			if name := page.Entries[i].Name; casefold.Equal(name, q.Name) {
				a.Names = append(a.Names, name)
			}
		}
	}
	if len(a.Names) > cfs.MaxFoldMatches {
		a.Names, a.More = a.Names[:cfs.MaxFoldMatches], true
	}
	return a, err
}
