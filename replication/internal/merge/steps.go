package merge

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/conflictname"
	"github.com/claudefs/claudefs/internal/repl"
)

const (
	// maxStepXattrs is the size of extended attributes at which a step takes no more, in bytes.
	maxStepXattrs = 256 << 10
)

// Step is one operation of a plan.
type Step struct {
	repl.Step
	From   repl.Place // where its link is, if that is live
	Source Source     // of Content.Extents
}

// Source says where the data of a step's content is. The zero Source means that the extents can be
// committed as they are.
type Source struct {
	// Peer means that the extents are those of the other site.
	Peer bool
	// CopyOf is a local file whose content of this Version is to be cloned.
	CopyOf  cfs.Ino
	Version cfs.Version
}

// sequencer orders the changed links so that the tree is valid after each step.
type sequencer struct {
	*Planner
	steps []Step
	// The current state of the links that have yet to reach their final value.
	pending map[*link]repl.Place
	holder  map[repl.Place]*link
	inside  map[cfs.Ino][]*link // those that started in a directory
	names   map[*node]int       // how many names a node has now

	settled map[cfs.Ino]bool // directories whose whole path is final
	updated map[*node]bool
}

// Steps returns the operations that lead from the stored state to the planned one. Only their net
// effect counts, so a file that was created, written and renamed takes one step. If it was also
// removed, it takes none: no older change that needs its tombstone can still arrive.
func (p *Planner) Steps() []Step {
	s := &sequencer{
		Planner: p, pending: map[*link]repl.Place{}, holder: map[repl.Place]*link{}, inside: map[cfs.Ino][]*link{},
		names: map[*node]int{}, settled: map[cfs.Ino]bool{cfs.RootIno: true}, updated: map[*node]bool{},
	}
	for _, l := range p.changedLinks {
		if !l.known || l.isStored && l.Link == l.stored || l.node.replayed && !l.Live() {
			continue
		}
		if s.pending[l] = l.stored.Place; l.stored.Live() {
			s.holder[l.stored.Place], s.inside[l.stored.Dir] = l, append(s.inside[l.stored.Dir], l)
		}
	}
	// The survivor of a merge gets its permissions before it gets entries.
	for _, n := range p.changedNodes {
		if n.hint && n.is(cfs.ModeDir) && n.named() && n.stored.Birth != nil {
			s.update(n, Step{})
			s.updated[n] = true
		}
	}
	for _, l := range p.changedLinks {
		if l.Live() {
			s.place(l)
		}
	}
	s.inheritQuotas()
	for _, l := range p.changedLinks {
		s.remove(l)
	}
	for _, n := range p.changedNodes {
		if n.named() && !s.updated[n] {
			s.update(n, Step{})
		}
	}
	return s.steps
}

// place moves a link to its final place, after making room for it.
func (s *sequencer) place(l *link) {
	if _, ok := s.pending[l]; !ok {
		return
	}
	if l.node.is(cfs.ModeDir) && l.stored.Live() {
		s.settle(l.Dir) // Otherwise it might still be above its new parent.
	} else if dir := s.parent(l); dir != nil && !dir.stored.Live() {
		s.place(dir)
	}
	if other := s.holder[l.Place]; other != nil && other != l {
		s.vacate(other)
	}
	s.emit(l, l.Link)
}

// settle moves a directory and all those above it to their final places.
func (s *sequencer) settle(dir cfs.Ino) {
	if !s.settled[dir] {
		s.settled[dir] = true
		l := s.node(dir).link(0)
		s.settle(l.Dir)
		s.place(l)
	}
}

// vacate frees the name that a link has now. If it cannot go yet, it is parked beside that name,
// with its old version.
func (s *sequencer) vacate(l *link) {
	if !l.Live() && s.removable(l) && s.heirs[l.node.ino()] == 0 {
		s.emit(l, l.Link)
		return
	}
	parked := l.stored
	for n := 0; n == 0 || s.local.Entry(parked.Place) != 0 || len(s.at(parked.Place)) > 0; n++ {
		parked.Name = parkedPrefix(l) + strconv.Itoa(n)
	}
	s.emit(l, parked)
}

func parkedPrefix(l *link) string {
	return fmt.Sprintf("%s%d-%d-", conflictname.ParkedTag, uint64(l.node.ino()), l.ID)
}

// IsParked reports whether a name is one that a plan gives a link until a later step. If that step
// is never committed, the inode must be reconciled again.
func IsParked(name string) bool { return strings.HasPrefix(name, conflictname.ParkedTag) }

func (s *sequencer) removable(l *link) bool {
	n := l.node
	if n.is(cfs.ModeDir) {
		return !slices.ContainsFunc(s.inside[n.ino()], func(child *link) bool { return s.pending[child].Dir == n.ino() })
	}
	return !n.named() || s.nameCount(n) > 1
}

func (s *sequencer) nameCount(n *node) int {
	count, ok := s.names[n]
	if !ok {
		for i := range n.stored.Links {
			if n.stored.Links[i].Live() {
				count++
			}
		}
		s.names[n] = count
	}
	return count
}

// remove emits the removal of a link, after those of the entries below it.
func (s *sequencer) remove(l *link) {
	if _, ok := s.pending[l]; !ok {
		return
	}
	for _, child := range s.inside[l.node.ino()] {
		s.remove(child)
	}
	s.emit(l, l.Link)
}

func (s *sequencer) emit(l *link, to repl.Link) {
	n, from, final := l.node, s.pending[l], to == l.Link
	step := Step{From: from}
	step.Ino, step.Links, step.Was, step.PublishLink = n.ino(), []repl.Link{to}, l.stored.Version, final && l.publish
	count := s.nameCount(n)
	if delete(s.holder, from); from.Dir != 0 {
		count--
	}
	if to.Live() {
		count++
	}
	s.names[n] = count
	if s.pending[l] = to.Place; final {
		delete(s.pending, l)
	}
	switch {
	case to.Live() && n.stored.Birth == nil && !s.updated[n]:
		s.updated[n] = true
		step.Birth, step.PublishInode = n.birth, n.publishInode
		s.update(n, step)
		return
	case to.Live() && len(n.edits) > 0 && !s.updated[n] && !s.copied:
		// A name never precedes its data.
		s.updated[n] = true
		s.update(n, step)
		return
	case !to.Live() && n.stored.Birth != nil:
		step.Guard = n.stored.Content.Version
	case to.Live() && from.Dir == 0 && count == 1 && n.hint:
		step.Hint = true // The name must not come back without it.
	}
	s.steps = append(s.steps, step)
}

// update emits the changed registers of a node, starting in first.
func (s *sequencer) update(n *node, first Step) {
	first.Ino, first.Hint = n.ino(), n.hint
	if n.permissions != n.stored.Permissions {
		first.Permissions, first.PublishPermissions = n.permissions, n.publishPermissions
	}
	if n.times != n.stored.Times {
		first.Times = n.times
	}
	if len(n.edits) > 0 {
		e := netEdit(n.edits)
		first.Content, first.Source = &e.Content, e.source
	}
	steps := []Step{first}
	changed, size := map[string]repl.Xattr{}, 0
	for _, x := range n.xattrs {
		changed[x.Name] = x
	}
	for _, name := range slices.Sorted(maps.Keys(changed)) {
		if size > maxStepXattrs {
			steps, size = append(steps, Step{Step: repl.Step{Inode: repl.Inode{Ino: n.ino()}}}), 0
		}
		last := &steps[len(steps)-1]
		last.Xattrs, size = append(last.Xattrs, changed[name]), size+len(name)+len(changed[name].Value)
	}
	if f := &steps[0]; f.Birth != nil || f.Content != nil || f.Permissions != nil || f.Times != nil || len(f.Xattrs) > 0 || f.Hint {
		s.steps = append(s.steps, steps...)
	}
}
