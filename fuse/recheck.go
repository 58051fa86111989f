package fuse

import (
	"slices"
	"strings"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/twogen"
	"github.com/claudefs/claudefs/perm"
)

const (
	// maxCallers bounds the threads of each shard and generation.
	maxCallers = 512
	// maxReplies bounds the replies that are kept for a thread: one for each component of a path.
	maxReplies = 32
	// groupsTTL is how long a thread's supplementary groups are cached.
	groupsTTL = time.Second

	// changeEntries is the permission on a directory that creating or removing an entry needs.
	changeEntries = perm.Write | perm.Exec
)

// rechecker repeats the kernel's permission checks where they may have used an old mode or owner.
//
// Before a check, the kernel refreshes invalid attributes with GETATTR. It discards the reply if
// the inode is invalidated or written meanwhile, and then checks the old attributes. So the
// rechecker keeps each thread's replies until the request that ends its system call, and checks
// them there.
//
// A reply for a directory may belong to the call's path, or to an earlier call such as stat(2). If
// it denies search, the request fails with ESTALE. The kernel then resolves the path again, and
// sends LOOKUP for each component, which shows whether the directory is one of them.
//
// The rechecker only ever refuses. It leaves user 0 to the kernel, and also threads whose
// credentials fusehost.Threads does not report. With Options.IDMap it checks only owners.
type rechecker struct {
	fs     *fileSystem
	owners shownOwners
	shards [inoTableShards]struct {
		sync.Mutex
		callers twogen.Map[uint32, caller]
	}
}

// caller is the state of a thread.
type caller struct {
	replies []attrReply // oldest first
	retried call        // the request that has just been refused with ESTALE

	cred         cfs.Cred
	unprivileged bool // cred is complete
	credExpires  time.Time
}

// call identifies a request across the kernel's retry.
type call struct {
	op   op
	node cfs.Ino
}

// attrReply is a reply to GETATTR.
type attrReply struct {
	ino            cfs.Ino
	mode, uid, gid uint32
	searched       bool // the thread has since looked up a name in this directory
	cached         bool // the kernel could search this directory without a LOOKUP
}

// update calls f with the state of a thread, under a lock.
func (c *rechecker) update(tid uint32, f func(*caller)) {
	s := &c.shards[tid%inoTableShards]
	s.Lock()
	defer s.Unlock()
	state, _ := s.callers.Peek(tid)
	f(&state)
	s.callers.Put(tid, state, maxCallers)
}

// isRechecked reports whether a request's caller is subject to the rechecker.
func (r *request) isRechecked() bool { return r.credThread() != 0 && r.cred.UID != 0 }

// replied records a reply to GETATTR.
func (c *rechecker) replied(r *request, out *gofuse.AttrOut) {
	if !r.isRechecked() || out.IsDir() && c.fs.workDirs.has(r.node) {
		return
	}
	reply := attrReply{ino: r.node, mode: out.Mode, uid: out.Uid, gid: out.Gid}
	reply.cached = out.IsDir() && c.fs.caches.entries.hasGrants(r.node)
	c.update(r.pid, func(t *caller) {
		t.replies = slices.DeleteFunc(t.replies, func(old attrReply) bool { return old.ino == reply.ino })
		if len(t.replies) == maxReplies {
			t.replies = slices.Delete(t.replies, 0, 1)
		}
		t.replies = append(t.replies, reply)
	})
}

// searched records a LOOKUP. Refusing that would unhash the dentry, and detach mounts below it.
func (c *rechecker) searched(r *request) {
	if !r.isRechecked() {
		return
	}
	c.update(r.pid, func(t *caller) {
		if i := slices.IndexFunc(t.replies, func(reply attrReply) bool { return reply.ino == r.node }); i >= 0 {
			t.replies[i].searched = true
		}
	})
}

// restart drops the replies of a thread whose system call begins again.
func (c *rechecker) restart(r *request) {
	if r.isRechecked() {
		c.update(r.pid, func(t *caller) { t.replies = nil })
	}
}

// checkPath checks a request that ends a system call with a path. The caller needs the wanted
// permissions on the request's inode and on other, if that is not 0, and must be able to search
// the directories that led there.
func (c *rechecker) checkPath(r *request, want uint32, other cfs.Ino) error {
	if !r.isRechecked() {
		return nil
	}
	var replies []attrReply
	var retried call
	c.update(r.pid, func(t *caller) { replies, retried, t.replies, t.retried = t.replies, t.retried, nil, call{} })
	this := call{r.op, r.node}
	suspect := false
	for _, reply := range replies {
		switch {
		case reply.ino == r.node || reply.ino == other:
			if c.refuses(r, reply, want) {
				return cfs.Access
			}
		case retried == this:
			if reply.searched && c.refuses(r, reply, perm.Exec) {
				return cfs.Access
			}
		case reply.searched || reply.cached || c.fs.caches.entries.hasGrants(reply.ino):
			suspect = suspect || c.refuses(r, reply, perm.Exec)
		}
	}
	if !suspect {
		return nil
	}
	c.update(r.pid, func(t *caller) { t.retried = this })
	r.nodeExists = true
	return cfs.Errorf("check permissions", cfs.Stale, "the kernel may have used an old mode or owner")
}

// checkOpen checks an open of a file or a directory.
func (c *rechecker) checkOpen(r *request, flags uint32) error {
	// The kernel's own opens, as for FS_IOC_GETFLAGS, need no permission. They lack O_LARGEFILE.
	if flags == 0 {
		return nil
	}
	return c.checkPath(r, openPermissions(flags), 0)
}

// checkSetAttr checks a change of attributes. opened is set for ftruncate(2).
func (c *rechecker) checkSetAttr(r *request, mask cfs.SetMask, opened bool) error {
	switch {
	case mask&cfs.SetSize != 0 && !opened:
		return c.checkPath(r, perm.Write, 0)
	case mask&(cfs.SetMode|cfs.SetUID|cfs.SetGID) != 0:
		return c.checkOwner(r)
	}
	return nil
}

// checkXattr checks a read or a change of an extended attribute.
func (c *rechecker) checkXattr(r *request, name string, want uint32) error {
	switch {
	case strings.HasPrefix(name, "user.overlay.") && c.ownsInode(r):
		return nil // overlayfs marks a new directory whatever its mode, which the owner could change.
	case strings.HasPrefix(name, "user."):
		return c.checkInode(r, want)
	case want == perm.Write && (name == cfs.XattrACLAccess || name == cfs.XattrACLDefault):
		return c.checkOwner(r)
	}
	return nil
}

// ownsInode reports whether a caller that is subject to the rechecker owns the request's inode.
func (c *rechecker) ownsInode(r *request) bool {
	if !r.isRechecked() {
		return false
	}
	a, err := c.attr(r, r.node)
	return err == nil && a.UID == r.cred.UID
}

// checkInode checks a request that may come from a descriptor, which the kernel does not retry.
func (c *rechecker) checkInode(r *request, want uint32) error {
	if !r.isRechecked() {
		return nil
	}
	var last attrReply
	c.update(r.pid, func(t *caller) {
		if len(t.replies) > 0 {
			last = t.replies[len(t.replies)-1]
		}
	})
	if last.ino == r.node && c.refuses(r, last, want) {
		return cfs.Access
	}
	return nil
}

// checkOwner checks a request that only the inode's owner may make. The kernel does not refresh
// the owner before it.
func (c *rechecker) checkOwner(r *request) error {
	if !r.isRechecked() && !c.fs.idmap {
		return nil
	}
	a, err := c.attr(r, r.node)
	if err == nil && c.fs.idmap {
		return c.owners.check(r, a.UID)
	}
	if err != nil || a.UID == r.cred.UID {
		return gone(err)
	}
	if _, unprivileged := c.fs.threads.Unprivileged(r.pid, r.cred.UID); unprivileged {
		return cfs.Permission
	}
	return nil
}

// refuses reports whether a reply denies the wanted permissions, and the inode still does. If it
// cannot read the inode, the kernel's decision stands.
func (c *rechecker) refuses(r *request, reply attrReply, want uint32) bool {
	a := cfs.Attr{Mode: reply.mode, UID: reply.uid, GID: reply.gid}
	asMember := cfs.Cred{UID: r.cred.UID, GID: a.GID}
	if perm.Allowed(r.cred, &a, nil, want) && perm.Allowed(asMember, &a, nil, want) {
		return false // Supplementary groups make no difference.
	}
	cred, unprivileged := c.credentials(r)
	if !unprivileged || perm.Allowed(cred, &a, nil, want) {
		return false
	}
	acl, err := c.fs.accessACL(r, reply.ino)
	if err != nil || perm.Allowed(cred, &a, acl, want) {
		return false
	}
	a, err = c.attr(r, reply.ino)
	cred.Groups, unprivileged = c.fs.threads.Unprivileged(r.pid, cred.UID) // They may have changed.
	return err == nil && unprivileged && !perm.Allowed(cred, &a, acl, want)
}

// attr returns an inode's current attributes, with the owner that the kernel is shown.
func (c *rechecker) attr(r *request, ino cfs.Ino) (cfs.Attr, error) {
	a, err := c.fs.inodes.GetAttr(r, ino)
	a.UID, a.GID = c.fs.owners.show(a.UID, a.GID)
	return a, err
}

// credentials returns the caller's credentials with its supplementary groups, and reports whether
// they alone decide its access.
func (c *rechecker) credentials(r *request) (cfs.Cred, bool) {
	var t caller
	c.update(r.pid, func(state *caller) { t = *state })
	if t.cred.UID != r.cred.UID || t.cred.GID != r.cred.GID || r.start.After(t.credExpires) {
		t.cred, t.credExpires = r.cred, r.start.Add(groupsTTL)
		t.cred.Groups, t.unprivileged = c.fs.threads.Unprivileged(r.pid, r.cred.UID)
		c.update(r.pid, func(state *caller) { *state = t })
	}
	return t.cred, t.unprivileged
}
