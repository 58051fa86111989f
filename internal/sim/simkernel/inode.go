package simkernel

import (
	"cmp"
	"math"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// attrSet is a set of attributes that are invalidated together.
type attrSet uint8

const (
	attrPerms attrSet = 1 << iota
	attrSize
	attrTimes
	attrAll = attrPerms | attrSize | attrTimes
)

// inode is a cached inode.
type inode struct {
	id   cfs.Ino
	lock rwLock

	attr     cfs.Attr
	expires  time.Time
	invalid  attrSet
	version  uint64 // Kernel.version at the last change
	resizing bool   // a request that changes the size is in flight

	truncating bool   // that request is a SETATTR
	truncated  uint64 // Kernel.version when the size was last set or lowered

	acl          *perm.ACL // nil if it is not cached
	unprivileged bool      // a write has found no capabilities

	pages map[uint64]*page
	files int // open ones

	entries map[string]*dentry
	lookups map[string]bool // the names whose first LOOKUP is in flight
	alias   *dentry         // a directory's only entry
	statted bool            // an entry was looked up, so the next listing includes attributes
}

func newInode(id cfs.Ino, a cfs.Attr) *inode {
	return &inode{id: id, attr: a, lock: newRWLock(), pages: map[uint64]*page{}, entries: map[string]*dentry{}, lookups: map[string]bool{}}
}

func (n *inode) has(want attrSet) bool { return n.invalid&want == 0 && time.Now().Before(n.expires) }

// tick is the resolution of the kernel's timeouts.
const tick = 4 * time.Millisecond

// deadline rounds a timeout up to a tick.
func deadline(timeout time.Duration) time.Time {
	if timeout == 0 {
		return time.Time{}
	}
	return time.Now().Add(timeout + tick).Truncate(tick)
}

func attrOf(a *gofuse.Attr) cfs.Attr {
	return cfs.Attr{
		Ino: cfs.Ino(a.Ino), Mode: a.Mode, Nlink: a.Nlink, UID: a.Uid, GID: a.Gid, Size: a.Size, Blocks: a.Blocks,
		AtimeNS: a.AccessTime().UnixNano(), MtimeNS: a.ModTime().UnixNano(), CtimeNS: a.ChangeTime().UnixNano(),
	}
}

// supersede invalidates attributes, and the replies that are in flight.
func (k *Kernel) supersede(n *inode, changed attrSet) {
	k.version++
	n.version = k.version
	n.invalid |= changed
}

// extend records a write that ended at an offset.
func (k *Kernel) extend(n *inode, end uint64) {
	k.supersede(n, attrSize|attrTimes)
	n.attr.Size = max(n.attr.Size, end)
}

func (t *thread) storeAttr(n *inode, a *gofuse.Attr, timeout time.Duration) {
	t.trace("stored", n.id, "size", a.Size, "mode", a.Mode, "uid", a.Uid, "timeout", timeout)
	if t.supersede(n, 0); a.Size < n.attr.Size || n.truncating {
		n.truncated = n.version
	}
	n.attr, n.expires, n.invalid, n.unprivileged = attrOf(a), deadline(timeout), 0, false
}

// anyVersion is the version of a request whose reply is never superseded.
const anyVersion = math.MaxUint64

// update stores the attributes from a request that was sent at a version. It returns false if it
// has discarded them.
func (t *thread) update(n *inode, a *gofuse.Attr, timeout time.Duration, sent uint64) bool {
	if n.version > sent || n.resizing {
		t.trace("discarded", n.id, "size", a.Size)
		return false
	}
	old := n.attr
	t.storeAttr(n, a, timeout)
	if n.attr.Size != old.Size || n.attr.MtimeNS != old.MtimeNS {
		t.dropPages(n, 0, endOfFile)
	}
	return true
}

// instantiate returns the inode of an entry in a reply, or nil if the entry is absent.
func (t *thread) instantiate(out *gofuse.EntryOut, sent uint64) *inode {
	id := cfs.Ino(out.NodeId)
	if id == 0 {
		return nil
	}
	n := t.inodes[id]
	if n == nil {
		n = newInode(id, attrOf(&out.Attr))
		t.inodes[id] = n
	}
	t.update(n, &out.Attr, out.AttrTimeout(), sent)
	return n
}

func (t *thread) byHandle(id cfs.Ino) (*inode, error) {
	if n := t.inodes[id]; n != nil {
		return n, nil
	}
	out, sent, err := t.sendLookup(id, ".")
	if err != nil {
		return nil, err
	}
	if out.NodeId == 0 {
		return nil, syscall.ESTALE
	}
	return t.instantiate(out, sent), nil
}

// stat returns the cached attributes if they are valid. Otherwise it returns those of a GETATTR,
// even if the cache discards them.
func (t *thread) stat(n *inode) (cfs.Attr, error) {
	if n.has(attrAll) {
		return n.attr, nil
	}
	return t.refreshSize(n, nil)
}

// refreshSize returns the first reply of refresh. It repeats a request that missed a truncation.
// See Config.OnMissedTruncation.
func (t *thread) refreshSize(n *inode, f *File) (first cfs.Attr, _ error) {
	for {
		size, sent := n.attr.Size, t.version
		a, stored, err := t.refresh(n, f)
		first = cmp.Or(first, a)
		truncated := a.Size < size || n.truncating || n.truncated > sent
		if err != nil || stored || a.Size == n.attr.Size || !truncated || !t.repeats(n, t.cfg.OnMissedTruncation) {
			return first, err
		}
	}
}

// refresh sends GETATTR, with a handle unless f is nil. It returns the reply, and reports whether
// the cache has stored it.
func (t *thread) refresh(n *inode, f *File) (_ cfs.Attr, stored bool, _ error) {
	var in gofuse.GetAttrIn
	var out gofuse.AttrOut
	if f != nil {
		in.Flags_, in.Fh_ = gofuse.FUSE_GETATTR_FH, f.open.Fh
	}
	n.acl = nil
	sent := t.version
	err := t.request("GETATTR", n.id, func(h gofuse.InHeader) gofuse.Status {
		in.InHeader = h
		return t.fs.GetAttr(t.killed, &in, &out)
	})
	if err != nil {
		return cfs.Attr{}, false, err
	}
	return attrOf(&out.Attr), t.update(n, &out.Attr, out.Timeout(), sent), nil
}

// repeats reports whether a GETATTR whose reply was discarded is sent again. hook is from Config.
func (t *thread) repeats(n *inode, hook func()) bool {
	if hook == nil {
		return false
	}
	if hook(); n.resizing {
		t.acquire(n.lock, shared)()
	}
	return true
}

// permit checks access by the cached attributes. It refreshes them before it refuses.
func (t *thread) permit(n *inode, want uint32) error {
	if n.has(attrPerms) {
		if err := t.checkAccess(n, want); err != syscall.EACCES {
			return err
		}
	}
	for {
		a, stored, err := t.refresh(n, nil)
		if err == nil {
			err = t.checkAccess(n, want)
		}
		if err != syscall.EACCES || stored || !perm.Allowed(t.cred, &a, nil, want) || !t.repeats(n, t.cfg.OnWrongRefusal) {
			return err
		}
	}
}

func (t *thread) maySearch(dir *inode) error {
	if !dir.attr.IsDir() {
		return syscall.ENOTDIR
	}
	return t.permit(dir, perm.Exec)
}

func (t *thread) checkAccess(n *inode, want uint32) (err error) {
	var acl perm.ACL
	if t.cred.UID != n.attr.UID && n.attr.Mode&0o070 != 0 {
		if acl, err = t.aclOf(n); err != nil {
			return err
		}
	}
	if !perm.Allowed(t.cred, &n.attr, acl, want) {
		return syscall.EACCES
	}
	return nil
}

func (t *thread) aclOf(n *inode) (acl perm.ACL, _ error) {
	if n.acl != nil {
		return *n.acl, nil
	}
	sent := n.version
	if value, err := t.getXattr(n, cfs.XattrACLAccess); err == nil {
		var kind cfs.Kind
		if acl, kind = perm.ParseACL(value); kind != cfs.KindOK {
			return nil, kind.Errno()
		}
	} else if err != syscall.ENODATA {
		return nil, err
	}
	if n.version == sent {
		n.acl = &acl
	}
	return acl, nil
}
