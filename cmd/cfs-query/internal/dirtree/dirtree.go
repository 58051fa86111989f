// Package dirtree builds the tree of directories that one user can reach, from the index's rows.
//
//	tree := dirtree.New(dirs, caller, volumes)
//	top, err := tree.Resolve("/home")
//	for n := range tree.Walk(top) {
//		if n.Listable {
//			fmt.Println(n.Path())
//		}
//	}
//
// The user knows a directory's name if its parent is listable, if the user owns it, or if the user
// has passed it to Resolve. A directory is listable if the user knows it, and may read and search
// it. Permission alone is not enough: a directory of mode 0711 protects everything whose name the
// user cannot guess. Paths have "..." in place of each name that the user does not know.
//
// The cost is linear in the number of directories, however deep the tree is.
package dirtree

import (
	"iter"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// MaxPathBytes bounds the part of a path that is spelled out. Without a bound, the paths of one
// chain of directories would take memory quadratic in its length.
const MaxPathBytes = 8192

// elision replaces a name that the user does not know, and the components between the first
// MaxPathBytes and the last directory.
const elision = "..."

// Dir is a directory's row in the index.
type Dir struct {
	Ino, Parent    uint64
	Name           string
	UID, GID, Mode uint32
	ACL            []byte
}

// Node is a directory whose ancestors the user may search.
type Node struct {
	Ino      uint64
	Parent   *Node // nil for the root
	Volume   *Node // the nearest volume at or above this directory
	Index    int   // a number below Tree.Len that no other node has
	Depth    int32 // 0 for the root
	Known    bool  // the user knows its name
	Listable bool  // the user knows it, and may read and search it, so its entries are visible

	maySearch, mayList bool // by the mode and the ACL alone

	name           string
	child, sibling *Node
	prefix         *Node // the deepest ancestor whose path fits in MaxPathBytes
	pathBytes      int   // the length of the complete path, with a final slash
}

// Tree holds the directories that a user can reach.
type Tree struct {
	root *Node // nil if the index has no root yet
	size int
}

// New builds the caller's tree. It leaves out directories that are not connected to the root.
func New(dirs []Dir, caller cfs.Cred, volumes []uint64) *Tree {
	nodes := make([]Node, len(dirs))
	byIno := make(map[uint64]*Node, len(dirs))
	for i, d := range dirs {
		// Without the rule for owners, a /home of mode 0711 would hide every user's own files.
		nodes[i] = Node{Ino: d.Ino, Index: i, Known: d.UID == caller.UID, name: d.Name}
		nodes[i].maySearch, nodes[i].mayList = access(d, caller)
		byIno[d.Ino] = &nodes[i]
	}
	for i, d := range dirs {
		if n, parent := &nodes[i], byIno[d.Parent]; parent != nil && parent.maySearch && d.Ino != uint64(cfs.RootIno) {
			n.Parent, n.sibling, parent.child = parent, parent.child, n
		}
	}
	for _, ino := range append(slices.Clone(volumes), uint64(cfs.RootIno)) {
		if n := byIno[ino]; n != nil {
			n.Volume = n
		}
	}
	t := &Tree{root: byIno[uint64(cfs.RootIno)], size: len(dirs)}
	t.inheritAll()
	return t
}

func (t *Tree) inheritAll() {
	for n := range t.Walk(t.root) {
		n.inherit()
	}
}

// access reports whether the caller may search and list a directory. Like the kernel, it checks the
// two permissions separately, since different ACL entries may grant them.
func access(d Dir, caller cfs.Cred) (search, list bool) {
	attr := cfs.Attr{Mode: d.Mode, UID: d.UID, GID: d.GID}
	var acl perm.ACL
	if len(d.ACL) > 0 && perm.NeedsACL(caller, &attr) {
		var kind cfs.Kind
		if acl, kind = perm.ParseACL(d.ACL); kind != cfs.KindOK {
			return false, false
		}
	}
	search = perm.Allowed(caller, &attr, acl, perm.Exec)
	return search, search && perm.Allowed(caller, &attr, acl, perm.Read)
}

// inherit sets the fields that depend on the parent.
func (n *Node) inherit() {
	p := n.Parent
	n.Known = n.Known || p == nil || p.Listable
	n.Listable = n.Known && n.mayList
	if p == nil {
		n.pathBytes = 1
		return
	}
	n.Depth, n.pathBytes, n.prefix = p.Depth+1, p.pathBytes+len(n.Name())+1, p
	if p.pathBytes > MaxPathBytes {
		n.prefix = p.prefix
	}
	if n.Volume == nil {
		n.Volume = p.Volume
	}
}

// Len returns a bound for Node.Index.
func (t *Tree) Len() int { return t.size }

// Root returns the root directory, or nil if the index has none.
func (t *Tree) Root() *Node { return t.root }

// Walk yields top and the directories below it, parents first. It yields nothing if top is nil.
func (t *Tree) Walk(top *Node) iter.Seq[*Node] {
	return func(yield func(*Node) bool) {
		for n := top; n != nil && yield(n); {
			if n.child != nil {
				n = n.child
				continue
			}
			for n != top && n.sibling == nil {
				n = n.Parent
			}
			if n == top {
				return
			}
			n = n.sibling
		}
	}
}

// Resolve returns the directory at a clean absolute path that the user has named, and makes the
// path's directories known. Like the kernel, it does not reveal whether a name exists in a
// directory that the user may not search.
func (t *Tree) Resolve(path string) (*Node, error) {
	n := t.root
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if n == nil || !n.maySearch {
			break
		}
		for n = n.child; n != nil && n.name != name; {
			n = n.sibling
		}
	}
	switch {
	case n == nil:
		return nil, cfs.Errorf("", cfs.NotFound, "%q is not a directory in the index", path)
	case !n.maySearch:
		return nil, cfs.Errorf("", cfs.Access, "%q: permission denied", path)
	}
	t.learn(n)
	return n, nil
}

// learn makes a directory and its ancestors known.
func (t *Tree) learn(n *Node) {
	changed := false
	for ; n != nil; n = n.Parent {
		changed = changed || !n.Known
		n.Known = true
	}
	if changed {
		t.inheritAll()
	}
}

// Name returns the directory's name, or "..." if the user does not know it.
func (n *Node) Name() string {
	if !n.Known {
		return elision
	}
	return n.name
}

// Subdirs yields the directories in n.
func (n *Node) Subdirs() iter.Seq[*Node] {
	return func(yield func(*Node) bool) {
		for c := n.child; c != nil && yield(c); {
			c = c.sibling
		}
	}
}

// Path returns the directory's absolute path.
func (n *Node) Path() string {
	if n.Parent == nil {
		return "/"
	}
	var b strings.Builder
	b.Grow(min(n.pathBytes, MaxPathBytes))
	n.writePath(&b)
	return b.String()
}

func (n *Node) writePath(b *strings.Builder) {
	if n.Parent == nil {
		return
	}
	n.prefix.writePath(b)
	if n.prefix != n.Parent {
		b.WriteString("/" + elision)
	}
	b.WriteByte('/')
	b.WriteString(n.Name())
}

// Join returns the path of the entry name in the directory.
func (n *Node) Join(name string) string { return strings.TrimSuffix(n.Path(), "/") + "/" + name }
