package stream

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/merge"
)

// horizon tracks how far the slow path may go without leaving the order of the peer's log: up to
// the first of its entries that names an inode that is not merged yet.
type horizon struct {
	entries []*entry
	merged  map[cfs.Ino]bool
}

func newHorizon(entries []*entry) *horizon { return &horizon{entries, map[cfs.Ino]bool{}} }

// isPassedBy reports whether a plan would apply a name or a write of the peer ahead of an earlier
// change.
func (h *horizon) isPassedBy(p *plan) bool {
	planned := map[cfs.Ino]bool{}
	for _, i := range p.merged {
		planned[i] = true
	}
	for i := range p.steps {
		planned[p.steps[i].Ino] = true
	}
	var limit uint64
	for _, e := range h.entries {
		limit = max(limit, e.latest, uint64(e.record.committed.UnixNano()))
		if slices.ContainsFunc(e.inos(), func(i cfs.Ino) bool { return !h.merged[i] && !planned[i] }) {
			break
		}
	}
	return slices.ContainsFunc(p.steps, func(s merge.Step) bool {
		return len(s.Links) > 0 && !s.PublishLink && s.Links[0].Version.Time > limit || s.Source.Peer && s.Content.Version.Time > limit
	})
}

// advance records that inodes are merged.
func (h *horizon) advance(merged []cfs.Ino) {
	for _, i := range merged {
		h.merged[i] = true
	}
}

// bareLink returns the change in an entry that gives a first name to a file that this site has
// never had, without the file. The peer leaves out a large one, as after O_TMPFILE. A name that
// cannot be made here does not count, because the peer may no longer use it.
func bareLink(local fsm.Replica, e *entry) *repl.Inode {
	if e.invalid || e.fetched || len(e.Hints) > 0 {
		return nil
	}
	for i := range e.Inodes {
		n := &e.Inodes[i]
		if n.Birth != nil || len(n.Links) != 1 || !n.Links[0].Live() || n.Links[0].Version.Repairs > 0 || !isVacant(local, n.Links[0].Place) {
			continue
		}
		if mine, _ := local.Inode(n.Ino); mine.Birth == nil && len(mine.Links) == 0 && !slices.Contains(local.SetAside(n.Ino, 1), n.Ino) {
			return n
		}
	}
	return nil
}

// isVacant reports whether a name is unused, and its directory exists.
func isVacant(local fsm.Replica, at repl.Place) bool {
	_, named := local.Place(at.Dir)
	return (named || at.Dir == cfs.RootIno) && local.Entry(at) == 0
}

// rewindLinks takes the peer's present state of a file back to its bare link. The stream then
// brings its later names in their order.
func rewindLinks(theirs, bare *repl.Inode) {
	earlier := func(l repl.Link) bool { return repl.Compare(l.Version, bare.Links[0].Version) < 0 }
	if theirs.Birth != nil && theirs.Birth.Type == cfs.ModeRegular && !slices.ContainsFunc(theirs.Links, earlier) {
		theirs.Links = bare.Links
	}
}
