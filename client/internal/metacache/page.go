package metacache

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// Order is an order in which programs visit the entries of a directory.
type Order uint8

// The orders, and their number.
const (
	ByCookie Order = iota // as readdir(3) returns them
	ByName                // shells, rsync, Go and Python sort by name
	ByInode               // GNU rm, du, find and cp sort by inode number; the leader cannot
	Orders   = iota
)

// Pos is a position in a listing. Positions of one order compare by key and then by name.
type Pos struct {
	Order Order
	Key   uint64 // the cookie or the inode number; 0 in name order
	Name  string
}

// PosOf returns the position of an entry.
func PosOf(order Order, name string, i cfs.Ino) Pos {
	p := Pos{Order: order, Name: name}
	switch order {
	case ByCookie:
		p.Key = cfs.Cookie(name)
	case ByInode:
		p.Key = uint64(i)
	}
	return p
}

// Compare orders two positions of the same Order.
func (p Pos) Compare(q Pos) int {
	if p.Key != q.Key {
		return cmp.Compare(p.Key, q.Key)
	}
	return cmp.Compare(p.Name, q.Name)
}

// IsStart reports whether p precedes every entry.
func (p Pos) IsStart() bool { return p.Name == "" && p.Key <= cfs.MinCookie }

// SortEntries sorts entries in place.
func SortEntries(entries []cfs.Dirent, order Order) {
	if order != ByCookie {
		slices.SortFunc(entries, func(a, b cfs.Dirent) int {
			return PosOf(order, a.Name, a.Ino).Compare(PosOf(order, b.Name, b.Ino))
		})
		return
	}
	type hashed struct {
		cookie uint64
		entry  cfs.Dirent
	}
	all := make([]hashed, len(entries))
	for i, e := range entries {
		all[i] = hashed{cfs.Cookie(e.Name), e}
	}
	slices.SortFunc(all, func(a, b hashed) int {
		return Pos{Key: a.cookie, Name: a.entry.Name}.Compare(Pos{Key: b.cookie, Name: b.entry.Name})
	})
	for i := range all {
		entries[i] = all[i].entry
	}
}

// EntriesAfter returns the entries, sorted in the order of p, that follow p.
func EntriesAfter(entries []cfs.Dirent, p Pos) []cfs.Dirent {
	at, found := slices.BinarySearchFunc(entries, p, func(e cfs.Dirent, p Pos) int {
		return PosOf(p.Order, e.Name, e.Ino).Compare(p)
	})
	if found {
		at++
	}
	return entries[at:]
}

// Page is a run of consecutive entries of a directory.
type Page struct {
	After   Pos // the entries follow this position, in its order
	Entries []cfs.Dirent
	More    bool
	Parent  cfs.Ino
	Gen     uint64 // of the directory
	CtimeNS int64  // of the directory, or 0 if the page is from the cache
	Grant   Grant
}

// End returns the position of the last entry.
func (p *Page) End() Pos {
	if len(p.Entries) == 0 {
		return p.After
	}
	last := &p.Entries[len(p.Entries)-1]
	return PosOf(p.After.Order, last.Name, last.Ino)
}

// IsWhole reports whether the page is the entire directory.
func (p *Page) IsWhole() bool { return p.After.IsStart() && !p.More }
