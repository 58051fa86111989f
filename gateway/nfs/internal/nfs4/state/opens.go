package state

import (
	"cmp"
	"crypto/sha256"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

// file is a file that some client has open.
type file struct {
	ino          cfs.Ino
	access, deny shareCounts
	holders      map[*Client]*holder
	release      func() // see OpenRequest.Release
}

// holder is the state of one client on one file. It exists while the client has the file open.
type holder struct {
	client *Client
	file   *file
	opens  []*open
	layout *Layout
}

// open is the share reservation of an open owner on a file.
type open struct {
	entry
	owner        OwnerID
	access, deny proto.Share
	locks        map[*Lock]struct{}
}

// shareCounts counts the opens that have, or deny, read and write access.
type shareCounts struct{ read, write int }

func (n *shareCounts) add(s proto.Share, delta int) {
	if s&proto.ShareRead != 0 {
		n.read += delta
	}
	if s&proto.ShareWrite != 0 {
		n.write += delta
	}
}

// without returns the union of the counted modes, apart from one open's.
func (n shareCounts) without(own proto.Share) (s proto.Share) {
	if n.add(own, -1); n.read > 0 {
		s |= proto.ShareRead
	}
	if n.write > 0 {
		s |= proto.ShareWrite
	}
	return s
}

func (o *open) set(access, deny proto.Share) {
	f := o.holder.file
	f.access.add(o.access, -1)
	f.deny.add(o.deny, -1)
	o.access, o.deny = access, deny
	f.access.add(access, 1)
	f.deny.add(deny, 1)
}

// OpenRequest describes an OPEN.
type OpenRequest struct {
	Ino          cfs.Ino
	Owner        []byte
	Access, Deny proto.Share
	// Release, if set, ends whatever keeps the file. Open passes it to the table, which calls it once,
	// when the file is no longer open or another call keeps it. It must not block.
	Release func()
}

// findOpen returns the owner's open of the file, or nil, and whether r conflicts with the others.
func (t *Table) findOpen(c *Client, owner OwnerID, r *OpenRequest) (*open, nfsstat.Status) {
	f := t.files[r.Ino]
	if f == nil {
		return nil, nfsstat.OK
	}
	var own *open
	var access, deny proto.Share
	if h := f.holders[c]; h != nil {
		for _, o := range h.opens {
			if o.owner == owner {
				own, access, deny = o, o.access, o.deny
			}
		}
	}
	if r.Access&f.deny.without(deny) != 0 || r.Deny&f.access.without(access) != 0 {
		return nil, nfsstat.ErrShareDenied
	}
	return own, nfsstat.OK
}

// CheckOpen reports whether an open conflicts with a share reservation.
func (t *Table) CheckOpen(c *Client, r OpenRequest) nfsstat.Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, st := t.findOpen(c, sha256.Sum256(r.Owner), &r)
	return st
}

// Open adds an open, or widens the one that the owner has.
func (t *Table) Open(c *Client, r OpenRequest) (proto.StateID, nfsstat.Status) {
	owner := OwnerID(sha256.Sum256(r.Owner))
	t.mu.Lock()
	defer t.mu.Unlock()
	defer t.keepOrRelease(r.Ino, r.Release)
	o, st := t.findOpen(c, owner, &r)
	if st == nfsstat.OK && o == nil {
		st = t.checkRoom(c)
	}
	if st != nfsstat.OK {
		return proto.StateID{}, st
	}
	if o == nil {
		o = &open{owner: owner}
		h := t.holderOf(c, r.Ino)
		h.opens = append(h.opens, o)
		t.addState(h, o)
		c.opens++
	}
	o.set(o.access|r.Access, o.deny|r.Deny)
	return o.bump(), nfsstat.OK
}

// keepOrRelease stores release with an open file that has none yet, and otherwise calls it.
func (t *Table) keepOrRelease(ino cfs.Ino, release func()) {
	if f := t.files[ino]; f != nil && f.release == nil {
		f.release = release
	} else if release != nil {
		release()
	}
}

func (f *file) stopKeeping() {
	if f.release != nil {
		f.release()
		f.release = nil
	}
}

// ReleaseFiles calls the OpenRequest.Release of all open files. The server calls it last.
func (t *Table) ReleaseFiles() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range t.files {
		f.stopKeeping()
	}
}

// holderOf finds or adds a holder.
func (t *Table) holderOf(c *Client, ino cfs.Ino) *holder {
	f := t.files[ino]
	if f == nil {
		f = &file{ino: ino, holders: map[*Client]*holder{}}
		t.files[ino] = f
	}
	if f.holders[c] == nil {
		f.holders[c] = &holder{client: c, file: f}
	}
	return f.holders[c]
}

// Downgrade narrows an open.
func (t *Table) Downgrade(c *Client, ino cfs.Ino, id proto.StateID, access, deny proto.Share) (proto.StateID, nfsstat.Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o, st := t.findAs[*open](c, ino, id)
	if st != nfsstat.OK {
		return id, st
	}
	if access == 0 || access&^o.access != 0 || deny&^o.deny != 0 {
		return id, nfsstat.ErrInval
	}
	o.set(access, deny)
	return o.bump(), nfsstat.OK
}

// Close removes an open and its locks. It returns the locks that the caller must release, as
// TakeDeadLocks does.
func (t *Table) Close(c *Client, ino cfs.Ino, id proto.StateID) ([]*Lock, nfsstat.Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o, st := t.findAs[*open](c, ino, id)
	if st != nfsstat.OK {
		return nil, st
	}
	t.removeOpen(o)
	return t.takeDeadLocks(func(l *Lock) bool { return l.open == o }), nfsstat.OK
}

func (t *Table) removeOpen(o *open) {
	for l := range o.locks {
		t.removeLock(l)
	}
	o.set(0, 0)
	t.removeState(&o.entry)
	h := o.holder
	h.client.opens--
	if h.opens = slices.DeleteFunc(h.opens, func(other *open) bool { return other == o }); len(h.opens) > 0 {
		return
	}
	if h.layout != nil {
		t.removeLayout(h.layout)
	}
	if delete(h.file.holders, h.client); len(h.file.holders) == 0 {
		delete(t.files, h.file.ino)
		h.file.stopKeeping()
	}
}

// CheckIO checks the stateid of a READ, a WRITE or a change of size. It reports whether an open
// grants the access. If none does, the caller must check the user's permissions.
func (t *Table) CheckIO(c *Client, ino cfs.Ino, id proto.StateID, want proto.Share) (granted bool, _ nfsstat.Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var ownDeny proto.Share
	if !id.Anonymous() {
		s, st := t.find(c, ino, id)
		o, ok := s.(*open)
		if l, isLock := s.(*Lock); isLock {
			o, ok = l.open, true
		}
		switch {
		case !ok:
			return false, cmp.Or(st, nfsstat.ErrBadStateID)
		case o.access&want != 0:
			return true, nfsstat.OK
		case want == proto.ShareWrite:
			return false, nfsstat.ErrOpenMode
		}
		ownDeny = o.deny // A writer may have to read in order to fill a page.
	}
	if f := t.files[ino]; f != nil && f.deny.without(ownDeny)&want != 0 {
		return false, nfsstat.ErrLocked
	}
	return false, t.checkGrace(0)
}
