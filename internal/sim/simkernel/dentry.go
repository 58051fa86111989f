package simkernel

import (
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
)

// dentry is a cached directory entry. A rename moves it with its timeout.
type dentry struct {
	dir     *inode
	name    string
	inode   *inode // nil if the name is absent
	expires time.Time
}

func (d *dentry) unhash() {
	if d.dir.entries[d.name] == d {
		delete(d.dir.entries, d.name)
	}
}

func (d *dentry) moveTo(dir *inode, name string) {
	d.unhash()
	d.dir, d.name = dir, name
	dir.entries[name] = d
}

// storeEntry caches the entry in a reply. The caller holds the directory's lock.
func (t *thread) storeEntry(dir *inode, name string, out *gofuse.EntryOut, sent uint64) *dentry {
	n := t.instantiate(out, sent)
	d := dir.entries[name]
	if d == nil || d.inode != n {
		d = &dentry{dir: dir, name: name, inode: n}
	}
	if n != nil && n.attr.IsDir() {
		if n.alias != nil {
			d = n.alias
		}
		n.alias = d
	}
	d.moveTo(dir, name)
	d.expires = deadline(out.EntryTimeout())
	return d
}

// sendLookup returns the reply, which has node 0 for an absent name, and the request's version.
func (t *thread) sendLookup(dir cfs.Ino, name string) (out *gofuse.EntryOut, sent uint64, err error) {
	out, sent = new(gofuse.EntryOut), t.version
	err = t.request("LOOKUP", dir, func(h gofuse.InHeader) gofuse.Status { return t.fs.Lookup(t.killed, &h, name, out) })
	if err == syscall.ENOENT {
		return new(gofuse.EntryOut), sent, nil
	}
	return out, sent, err
}

// revalidate returns the cached entry if it is still valid, or nil. force ignores its timeout.
func (t *thread) revalidate(dir *inode, name string, force bool) (*dentry, error) {
	d := dir.entries[name]
	if d == nil || !force && !t.retrying && time.Now().Before(d.expires) {
		return d, nil
	}
	if d.inode != nil {
		out, sent, err := t.sendLookup(dir.id, name)
		if err == syscall.EINTR {
			return nil, err
		}
		if err == nil && cfs.Ino(out.NodeId) == d.inode.id {
			d.inode.acl = nil
			t.update(d.inode, &out.Attr, out.AttrTimeout(), sent)
			d.expires = deadline(out.EntryTimeout())
			return d, nil
		}
	}
	d.unhash()
	return nil, nil
}

// lookupLocked returns a name's entry. The caller holds the directory's lock in either mode.
func (t *thread) lookupLocked(dir *inode, name string, force bool) (*dentry, error) {
	for dir.lookups[name] || dir.entries[name] != nil {
		t.waitWhile(nil, func() bool { return dir.lookups[name] })
		if d, err := t.revalidate(dir, name, force); d != nil || err != nil {
			return d, err
		}
	}
	dir.lookups[name] = true
	defer t.unlocked.Notify()
	defer delete(dir.lookups, name)
	out, sent, err := t.sendLookup(dir.id, name)
	if err != nil {
		return nil, err
	}
	return t.storeEntry(dir, name, out, sent), nil
}

// resolve returns the inode of a name.
func (t *thread) resolve(dir *inode, name string) (*inode, error) {
	d, err := t.revalidate(dir, name, false)
	if d == nil && err == nil {
		defer t.acquire(dir.lock, shared)()
		d, err = t.lookupLocked(dir, name, false)
	}
	if err != nil {
		return nil, err
	}
	if d.inode == nil {
		return nil, syscall.ENOENT
	}
	dir.statted = true
	return d.inode, nil
}
