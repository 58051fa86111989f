package client

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/dirty"
	"github.com/claudefs/claudefs/internal/loss"
)

// fileUse is one way in which a file is used. Newer releases decode it, so its field names are
// fixed.
type fileUse struct {
	loss.Writer
	Writes bool `json:",omitzero"`
	// SetsAttrs is set, with Writes, for a deferred change of attributes.
	SetsAttrs bool `json:",omitzero"`
}

// fileUser is a fileUse of an inode.
type fileUser struct {
	fileUse
	handles int
	upTo    dirty.Mark // the last change that the user may have made or seen
	record  uint32     // in the Recorder, or 0
}

// fileUsers has the users who have a file open, or who may have made or seen one of its uncommitted
// changes. Its write-back belongs to those who write. inode.mu guards it.
type fileUsers struct {
	all          []fileUser
	writeHandles int // that have a user
}

// OpenedBy names the user of a new handle, for a front end that several users share. A conflict
// then costs only the changes of the users whom it concerns. It may be called once.
func (f *File) OpenedBy(w loss.Writer) {
	n := f.n
	n.mu.Lock()
	defer n.mu.Unlock()
	f.use, f.named = fileUse{Writer: w, Writes: f.writes()}, true
	n.countHandleLocked(f.use, 1)
}

// WritingFor names another writer than the handle's opener, such as a job that has inherited the
// descriptor. The changes until done is called belong to both.
func (f *File) WritingFor(w loss.Writer) (done func()) { return f.n.writingFor(w) }

// WritingFor is File.WritingFor for a writer whose handle has not outlived an earlier process.
func (c *Client) WritingFor(i cfs.Ino, w loss.Writer) (done func()) {
	n := c.open(i)
	written := n.writingFor(w)
	return func() {
		written()
		c.release(n)
	}
}

func (n *inode) writingFor(w loss.Writer) (done func()) {
	use := fileUse{Writer: w, Writes: true}
	n.mu.Lock()
	defer n.mu.Unlock()
	// It counts as a handle meanwhile, so that a commit cannot prune it before its change is there.
	n.userLocked(use).handles++
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		u := n.userLocked(use)
		u.handles, u.upTo = max(u.handles-1, 0), n.dirty.Mark()
	}
}

func (n *inode) countHandleLocked(use fileUse, by int) {
	n.userLocked(use).handles += by
	if use.Writes {
		n.users.writeHandles += by
	}
}

// userLocked returns the entry of a use, and adds it if necessary.
func (n *inode) userLocked(use fileUse) *fileUser {
	u := &n.users
	at := slices.IndexFunc(u.all, func(other fileUser) bool { return other.fileUse == use })
	if at < 0 {
		at = len(u.all)
		u.all = append(u.all, fileUser{fileUse: use, record: n.c.recording.addWriter(n.ino, use)})
	}
	return &u.all[at]
}

// changedByLocked records that a change has just been made without a handle.
func (n *inode) changedByLocked(w loss.Writer) {
	if w != (loss.Writer{}) {
		n.userLocked(fileUse{Writer: w, Writes: true, SetsAttrs: true}).upTo = n.dirty.Mark()
	}
}

// pruneUsersLocked forgets the users without a handle, unless something could still be lost that
// they have written or read. It must also be called just before a handle ends.
func (n *inode) pruneUsersLocked() {
	// A front end writes back the mappings that outlive their descriptors through a handle of its own.
	keepWriters := n.writers > n.users.writeHandles
	kept := n.users.all[:0]
	for _, u := range n.users.all {
		// Handles from before a takeover are not told apart, so they count until the last close.
		if !n.isOpen() {
			u.handles = 0
		}
		mayHaveMapped := u.Writes && !u.SetsAttrs && keepWriters
		if u.handles > 0 || mayHaveMapped {
			u.upTo = n.dirty.Mark()
		} else if n.dirty.IsDone(u.upTo) && n.queued.ops == 0 {
			n.c.recording.remove(u.record)
			continue
		}
		kept = append(kept, u)
	}
	n.users.all = kept
}

// hasUncommittedLocked reports whether the inode has a change that could be lost.
func (n *inode) hasUncommittedLocked() bool { return !n.dirty.IsEmpty() || n.queued.ops > 0 }

// writers returns the writers, or nothing if they are unknown.
func (u *fileUsers) writers() (writers []loss.Writer) {
	for i := range u.all {
		if u.all[i].Writes {
			writers = append(writers, u.all[i].Writer)
		}
	}
	return writers
}

// attrSetters returns the writers who have changed attributes.
func (u *fileUsers) attrSetters() (setters []loss.Writer) {
	for i := range u.all {
		if u.all[i].SetsAttrs {
			setters = append(setters, u.all[i].Writer)
		}
	}
	return setters
}

// writingUsers returns the users of the writers and of their shells. Unknown writers may be any
// user.
func (u *fileUsers) writingUsers() (users []cfs.User) {
	for _, w := range u.writers() {
		users = append(users, w.Users()...)
	}
	if len(users) == 0 {
		return []cfs.User{cfs.AnyUser}
	}
	return users
}

// mayBeWrittenBy reports whether the file's write-back may belong to one of some users.
func (u *fileUsers) mayBeWrittenBy(users ...cfs.User) bool {
	return slices.ContainsFunc(u.writingUsers(), func(w cfs.User) bool { return slices.ContainsFunc(users, w.MayBe) })
}
