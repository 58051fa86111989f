package merge

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/conflictname"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// listingPage is the number of directory entries that are loaded at a time.
const listingPage = 256

// Options are what a plan depends on besides the two states.
type Options struct {
	Site   uint8
	Names  [2]string // of the sites
	Copies int       // conflict copies to keep for one name
	// Clock is the time of the first change that the planner makes as a user would.
	Clock uint64
	// NewIno returns the number for a conflict copy, or 0 if it has none left.
	NewIno func() cfs.Ino
	// PeerGrants is fsm.Policies.GrantsOf for the peer. It may be nil.
	PeerGrants func(dir cfs.Ino) map[string]cfs.GrantMode
}

// Planner is the local state with changes on top that are not committed yet.
type Planner struct {
	Options
	local    fsm.Replica
	policies *fsm.Policies

	nodes map[cfs.Ino]*node
	// entries indexes the live links of the loaded nodes, by directory and name.
	entries map[cfs.Ino]map[string][]*link
	copies  map[repl.Place][]*link // links that have had a conflict name, by its prefix
	looked  map[repl.Place]bool    // stored entries that are loaded
	listed  map[cfs.Ino]listing

	changedLinks []*link // in the order of their first change
	changedNodes []*node
	conflicts    []repl.Conflict
	heirs        map[cfs.Ino]cfs.Ino // see bequeath
	cost         int
	dataBytes    uint64
	copied       bool

	// Of the current transaction.
	serial  int
	undo    []func()
	touched []*link
}

// listing is how far the stored entries of a directory are loaded.
type listing struct {
	from string
	done bool
}

// node is an inode.
type node struct {
	stored repl.Inode
	links  []*link
	byID   map[uint64]*link // only if there are many
	live   int
	registers
	changed bool

	// How it was at the start of the transaction with this serial.
	serial   int
	before   registers
	wasNamed bool
	hadLinks bool
}

// registers are those of a node besides its links. The slices only grow, so a copy is a snapshot.
type registers struct {
	birth       *repl.Birth // nil if the inode does not exist
	content     cfs.Version
	edits       []edit // that lead from the stored content to that version
	permissions *repl.Permissions
	times       *repl.Times
	xattrs      []repl.Xattr // on top of the stored ones

	hint, publishPermissions, publishInode bool
	replayed                               bool // the plan has replayed its whole life
}

type edit struct {
	repl.Content
	source Source
}

// link is a register of a node.
type link struct {
	repl.Link
	node     *node
	known    bool      // it has a value, if only a tombstone
	stored   repl.Link // zero unless isStored
	isStored bool
	changed  bool
	publish  bool

	// How it was at the start of the transaction with this serial.
	serial int
	before repl.Link
}

// New returns a planner for a state.
func New(local fsm.Replica, o Options) *Planner {
	return &Planner{
		Options: o, local: local, nodes: map[cfs.Ino]*node{}, entries: map[cfs.Ino]map[string][]*link{},
		copies: map[repl.Place][]*link{}, looked: map[repl.Place]bool{}, listed: map[cfs.Ino]listing{},
		policies: local.Policies(), heirs: map[cfs.Ino]cfs.Ino{},
	}
}

// Cost returns an estimate of the number of steps, which is rarely too low.
func (p *Planner) Cost() int { return p.cost }

// DataBytes returns about the size of the files whose whole content the plan sets.
func (p *Planner) DataBytes() uint64 { return p.dataBytes }

// Conflicts returns those that the plan resolves.
func (p *Planner) Conflicts() []repl.Conflict { return p.conflicts }

// HasCopy reports whether the plan makes a conflict copy. A copy refers to the stored content, so
// nothing more may be added to such a plan.
func (p *Planner) HasCopy() bool { return p.copied }

func (n *node) ino() cfs.Ino { return n.stored.Ino }

func (n *node) named() bool { return n.live > 0 || n.ino() == cfs.RootIno }

func (n *node) is(typ uint32) bool { return n.birth != nil && n.birth.Type == typ }

// node returns an inode, and loads it if necessary.
func (p *Planner) node(i cfs.Ino) *node {
	if n := p.nodes[i]; n != nil {
		return n
	}
	n := &node{}
	n.stored, _ = p.local.Inode(i)
	if s := &n.stored; s.Birth != nil {
		n.registers = registers{birth: s.Birth, content: s.Content.Version, permissions: s.Permissions, times: s.Times}
	}
	p.nodes[i] = n
	for _, stored := range n.stored.Links {
		l := n.link(stored.ID)
		l.stored, l.isStored, l.known = stored, true, true
		p.assign(l, stored)
	}
	return n
}

// link returns the link with an ID, which need not be known.
func (n *node) link(id uint64) *link {
	const few = 8
	if l := n.byID[id]; l != nil {
		return l
	}
	for _, l := range n.links[:min(len(n.links), few)] {
		if l.ID == id {
			return l
		}
	}
	l := &link{Link: repl.Link{ID: id}, node: n}
	if n.links = append(n.links, l); len(n.links) > few {
		if n.byID == nil {
			n.byID = map[uint64]*link{}
		}
		n.byID[id] = l
	}
	return l
}

// assign gives a link a value, and keeps the indexes current.
func (p *Planner) assign(l *link, to repl.Link) {
	if l.Live() {
		dir := p.entries[l.Dir]
		if dir[l.Name] = slices.DeleteFunc(dir[l.Name], func(o *link) bool { return o == l }); len(dir[l.Name]) == 0 {
			delete(dir, l.Name)
		}
		l.node.live--
	}
	if l.Link = to; !l.Live() {
		return
	}
	if p.entries[l.Dir] == nil {
		p.entries[l.Dir] = map[string][]*link{}
	}
	p.entries[l.Dir][l.Name] = append(p.entries[l.Dir][l.Name], l)
	l.node.live++
	if prefix, ok := conflictname.CutPrefix(l.Name); ok {
		key := repl.Place{Dir: l.Dir, Name: prefix}
		if !slices.Contains(p.copies[key], l) {
			p.copies[key] = append(p.copies[key], l)
		}
	}
}

// begin starts a transaction.
func (p *Planner) begin() {
	p.serial++
	p.undo, p.touched = p.undo[:0], p.touched[:0]
}

// rollBack undoes the transaction.
func (p *Planner) rollBack() {
	for _, undo := range slices.Backward(p.undo) {
		undo()
	}
	p.begin()
}

// enter returns a node that the transaction may change.
func (p *Planner) enter(i cfs.Ino) *node {
	n := p.node(i)
	if n.serial == p.serial {
		return n
	}
	n.serial, n.before, n.wasNamed = p.serial, n.registers, n.named()
	n.hadLinks = slices.ContainsFunc(n.links, func(l *link) bool { return l.known })
	p.undo = append(p.undo, func() { n.registers = n.before })
	if !n.changed {
		n.changed, p.changedNodes = true, append(p.changedNodes, n)
		if n.stored.Birth != nil {
			p.cost++
		}
	}
	return n
}

// setLink changes a link within the transaction.
func (p *Planner) setLink(l *link, to repl.Link) {
	if p.enter(l.node.ino()); l.serial != p.serial {
		known, publish := l.known, l.publish
		l.serial, l.before = p.serial, l.Link
		p.touched = append(p.touched, l)
		p.undo = append(p.undo, func() {
			p.assign(l, l.before)
			l.known, l.publish = known, publish
		})
	}
	if !l.changed {
		l.changed, p.changedLinks = true, append(p.changedLinks, l)
		p.cost++
	}
	p.assign(l, to)
	l.known = true
}

// was returns a link as it was at the start of the transaction.
func (p *Planner) was(l *link) repl.Link {
	if l.serial == p.serial {
		return l.before
	}
	return l.Link
}

// at returns the live links that have a name. There are several only during a transaction.
func (p *Planner) at(place repl.Place) []*link {
	if !p.looked[place] && p.node(place.Dir).stored.Birth != nil {
		p.looked[place] = true
		if i := p.local.Entry(place); i != 0 {
			p.node(i)
		}
	}
	return p.entries[place.Dir][place.Name]
}

// children returns up to limit live links in a directory.
func (p *Planner) children(dir cfs.Ino, limit int) (links []*link) {
	for l := p.listed[dir]; !l.done && len(p.entries[dir]) < limit; p.listed[dir] = l {
		page := p.local.Entries(dir, "", l.from, listingPage)
		for _, e := range page {
			p.node(e.Ino)
			l.from = e.Name + "\x00"
		}
		l.done = len(page) < listingPage
	}
	for _, name := range slices.SortedFunc(maps.Keys(p.entries[dir]), strings.Compare) {
		links = append(links, p.entries[dir][name]...)
	}
	return links[:min(len(links), limit)]
}

// parent returns the link of the directory that a live link is in, or nil for the root.
func (p *Planner) parent(l *link) *link {
	if l.Dir == cfs.RootIno {
		return nil
	}
	return p.node(l.Dir).link(0)
}

// xattr returns the register of an extended attribute, if the node has one.
func (n *node) xattr(name string) (repl.Xattr, bool) {
	for _, x := range slices.Backward(n.xattrs) {
		if x.Name == name {
			return x, true
		}
	}
	x := n.storedXattr(name)
	return x, x.Name != ""
}

// storedXattr returns the stored register of an extended attribute, or the zero value.
func (n *node) storedXattr(name string) repl.Xattr {
	at, ok := slices.BinarySearchFunc(n.stored.Xattrs, name, func(x repl.Xattr, name string) int { return cmp.Compare(x.Name, name) })
	if !ok {
		return repl.Xattr{}
	}
	return n.stored.Xattrs[at]
}

// allXattrs returns the registers of a node's extended attributes, by name.
func (n *node) allXattrs() map[string]repl.Xattr {
	all := map[string]repl.Xattr{}
	for _, x := range slices.Concat(n.stored.Xattrs, n.xattrs) {
		all[x.Name] = x
	}
	return all
}

// sortedXattrs returns the registers of a node's extended attributes, in the order of their names.
func (n *node) sortedXattrs() []repl.Xattr {
	return slices.SortedFunc(maps.Values(n.allXattrs()), func(x, y repl.Xattr) int { return cmp.Compare(x.Name, y.Name) })
}
