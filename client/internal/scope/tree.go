// Package scope gives a confined client the directories above its volumes.
//
// The servers hide those directories. A [Tree] stands in for them, with only the entries that lead
// to the volumes, so that a file has the same path as on other clients.
package scope

import (
	"cmp"
	"context"
	"errors"
	"hash/fnv"
	"path"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// partition is that of the stand-ins' inode numbers. No stored inode has it.
const partition = 0xff

// Query sends a query to the leader. For a refusal it returns both the answer and an error.
type Query = func(context.Context, *cfs.Query) (*cfs.Answer, error)

// Tree is the stand-in directories for one version of a grant. It is immutable. A nil Tree has
// none.
type Tree struct {
	changedNS int64
	entries   map[cfs.Ino][]cfs.Dirent // of each stand-in, by name
	links     map[cfs.Ino]cfs.Link     // of the stand-ins and the volumes' roots
	// permissions are those of the real directories. Other stand-ins are open to all users.
	permissions map[cfs.Ino]cfs.AncestorPermissions
}

// NewTree returns the tree of a grant, or nil if that has the root directory.
func NewTree(g *cfs.Grant, ancestors ...cfs.AncestorPermissions) *Tree {
	t := &Tree{changedNS: g.ChangedNS, entries: map[cfs.Ino][]cfs.Dirent{cfs.RootIno: nil}, links: map[cfs.Ino]cfs.Link{}}
	volumes := slices.DeleteFunc(slices.Clone(g.Volumes), func(v cfs.GrantVolume) bool { return v.Mode == cfs.GrantNone })
	slices.SortStableFunc(volumes, func(a, b cfs.GrantVolume) int { return cmp.Compare(a.Path, b.Path) })
	for _, v := range volumes {
		if v.Root == cfs.RootIno {
			return nil
		}
		t.add(v.Path, v.Root)
	}
	t.permissions = map[cfs.Ino]cfs.AncestorPermissions{}
	for _, p := range ancestors {
		t.permissions[standIn(p.Path)] = p
	}
	return t
}

// standIn returns the inode number of the stand-in at a path.
func standIn(name string) cfs.Ino {
	if name == "/" {
		return cfs.RootIno
	}
	h := fnv.New64a()
	h.Write([]byte(name))
	return cfs.MakeIno(0, partition, h.Sum64()>>17)
}

// add links an inode at a path, or a stand-in if i is 0. It returns what has the path, or 0 if the
// path is within a volume.
func (t *Tree) add(name string, i cfs.Ino) cfs.Ino {
	if path.Dir(name) == name {
		return cfs.RootIno
	}
	dir := t.add(path.Dir(name), 0)
	switch at, found := t.search(dir, path.Base(name)); {
	case !t.Has(dir):
		return 0
	case found:
		return t.entries[dir][at].Ino
	case i == 0:
		i = standIn(name)
		t.entries[i] = nil
		fallthrough
	default:
		t.entries[dir] = slices.Insert(t.entries[dir], at, cfs.Dirent{Name: path.Base(name), Ino: i, Mode: cfs.ModeDir})
	}
	t.links[i] = cfs.Link{Dir: dir, Name: path.Base(name)}
	return i
}

func (t *Tree) search(dir cfs.Ino, name string) (at int, found bool) {
	return slices.BinarySearchFunc(t.entries[dir], name, func(e cfs.Dirent, name string) int { return cmp.Compare(e.Name, name) })
}

// Has reports whether an inode is a stand-in.
func (t *Tree) Has(i cfs.Ino) (ok bool) {
	if t != nil {
		_, ok = t.entries[i]
	}
	return ok
}

// Link returns the name of a stand-in or of a volume's root.
func (t *Tree) Link(i cfs.Ino) (l cfs.Link, ok bool) {
	if t != nil {
		l, ok = t.links[i]
	}
	return l, ok
}

// Check returns cfs.ReadOnly for operations that would change a stand-in.
func (t *Tree) Check(ops []cfs.Op) error {
	for i := 0; t != nil && i < len(ops); i++ {
		op := &ops[i]
		if op.Kind != cfs.OpGrantInos && op.Mask != cfs.SetRelatime && (t.Has(op.Ino) || t.Has(op.Dir) || t.Has(op.NewDir)) {
			if _, found := t.search(op.Dir, op.Name); found && op.Kind == cfs.OpCreate {
				return cfs.E(op.Kind.String(), cfs.Exists, nil)
			}
			return cfs.E(op.Kind.String(), cfs.ReadOnly, nil)
		}
	}
	return nil
}

func (t *Tree) attr(i cfs.Ino) cfs.Attr {
	ns := t.changedNS
	p, ok := t.permissions[i]
	if !ok {
		p.Mode = 0o755
	}
	return cfs.Attr{
		Ino: i, Mode: cfs.ModeDir | p.Mode, UID: p.UID, GID: p.GID, Nlink: 2 + uint32(len(t.entries[i])), Size: cfs.BlockSize,
		Gen: uint64(ns), AtimeNS: ns, MtimeNS: ns, CtimeNS: ns,
	}
}

// Query answers a query about a stand-in, and passes the others on. Its answers count as leased,
// because the client drops its caches when the tree changes.
func (t *Tree) Query(ctx context.Context, q *cfs.Query, send Query) (*cfs.Answer, error) {
	i := cmp.Or(q.Dir, q.Ino)
	if !t.Has(i) || q.Kind == cfs.QueryStatfs || q.Kind == cfs.QueryOwnerQuotas {
		a, err := send(ctx, q)
		if l, ok := t.Link(i); ok && err == nil && q.Kind == cfs.QueryReadDir {
			a.Dir.Ino = l.Dir
		}
		return a, err
	}
	a := &cfs.Answer{Attr: t.attr(i), Leased: true}
	switch q.Kind {
	case cfs.QueryLookup:
		if err := t.lookup(ctx, q, a, send); err != nil {
			return nil, err
		}
	case cfs.QueryReadDir:
		a.Dir.Ino = cmp.Or(t.links[i].Dir, cfs.RootIno)
		a.Entries = slices.DeleteFunc(slices.Clone(t.entries[i]), func(e cfs.Dirent) bool {
			return e.Name <= q.Name || len(q.Names) > 0 && !slices.Contains(q.Names, e.Name)
		})
	case cfs.QueryLookupFold:
		a.Kind = cfs.Unsupported
	case cfs.QueryGetXattr:
		if acl := t.permissions[i].ACL; acl != "" && q.Name == cfs.XattrACLAccess {
			a.Value = []byte(acl)
		} else {
			a.Kind = cfs.NoAttr
		}
	case cfs.QueryListXattr:
		if t.permissions[i].ACL != "" {
			a.Names = []string{cfs.XattrACLAccess}
		}
	case cfs.QueryReadlink:
		a.Kind = cfs.Invalid
	}
	if a.Kind != cfs.KindOK {
		return a, cfs.E("query", a.Kind, nil)
	}
	return a, nil
}

func (t *Tree) lookup(ctx context.Context, q *cfs.Query, a *cfs.Answer, send Query) error {
	a.Dir, a.Attr, a.Kind = a.Attr, cfs.Attr{}, cfs.NotFound
	at, found := t.search(q.Dir, q.Name)
	if !found {
		return nil
	}
	i := t.entries[q.Dir][at].Ino
	if t.Has(i) {
		a.Attr, a.Kind = t.attr(i), cfs.KindOK
		return nil
	}
	root, err := send(ctx, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: i, Session: q.Session, Epoch: q.Epoch})
	switch {
	case errors.Is(err, cfs.Stale):
		a.Leased, err = false, nil
	case err == nil:
		a.Attr, a.Kind, a.Leased = root.Attr, cfs.KindOK, root.Leased
	}
	return err
}
