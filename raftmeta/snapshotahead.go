package raftmeta

import (
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

// maxPageExtents bounds the extents that come with one page of a snapshot's directory.
const maxPageExtents = cfs.MaxAhead * cfs.MaxAheadExtents

// addSnapshotFiles is leases.ahead for a query without a session, which opens and leases nothing.
// It adds only files in snapshots, and ends a listing by name before the first that does not fit.
func (n *Node) addSnapshotFiles(q *cfs.Query, a *cfs.Answer) error {
	next := slices.DeleteFunc(slices.Clone(q.Next(a)), func(i cfs.Ino) bool { return !i.IsSnapshot() })
	if len(next) == 0 {
		return nil
	}
	return n.state.view(func(v kv.View) error {
		inline, extents := 0, 0
		for _, i := range next {
			file, err := fsm.Read(v, &cfs.Query{Kind: cfs.QueryExtents, Ino: i, End: math.MaxUint64, Limit: cfs.MaxAheadExtents, Cred: q.Cred})
			if err != nil {
				return err
			}
			if file.Kind != cfs.KindOK || file.More {
				continue
			}
			for k := range file.Extents {
				inline += len(file.Extents[k].Inline)
			}
			if extents += len(file.Extents); inline > maxAheadInline || extents > maxPageExtents {
				if at := slices.IndexFunc(a.Entries, func(e cfs.Dirent) bool { return e.Ino == i }); at > 0 && !a.ByCookie && len(q.Names) == 0 {
					a.Entries, a.More = a.Entries[:at], true
				}
				return nil
			}
			a.Ahead = append(a.Ahead, cfs.Opened{Attr: file.Attr, Extents: file.Extents})
		}
		return nil
	})
}
