package fuse

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
)

// Lookup finds a name. An absent one is an answer too, which the kernel may
// keep: node 0 with a timeout.
func (fs *fileSystem) Lookup(cancel <-chan struct{}, h *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	r := fs.begin(opLookup, cancel, h)
	if name == "." || name == ".." {
		return fs.lookupByNode(r, h.NodeId, name, out)
	}
	if err := checkName(name); err != nil {
		return r.end(err)
	}
	fs.rechecker.searched(r)
	fs.movedDirs.observe(r, name)
	k := entryKey{cfs.Ino(h.NodeId), name}
	var a cfs.Attr
	var err error
	if fs.retries.retrying(r.pid, k) {
		a, err = fs.lookupHeld(r, k)
	} else {
		a, err = fs.namespace.Lookup(r, k.dir, name)
	}
	if cfs.KindOf(err) == cfs.NotFound && k.dir.MayInherit(name) {
		if a, err = fs.lookupInherited(r, h, k); err == nil && fs.replacedViews.hides(a.Ino, r.pid) {
			err = cfs.NotFound
		}
	} else if cfs.KindOf(err) == cfs.NotFound {
		if ttl := fs.entryTimeout(r, k, 0); ttl > 0 {
			out.NodeId = 0
			out.SetEntryTimeout(ttl)
			return r.end(nil)
		}
	}
	if err == nil {
		fs.replacedViews.found(a.Ino, r.pid)
		fs.fillEntry(r, out, k, &a)
	}
	return r.end(err)
}

// lookupInherited finds the way to a directory's past in the snapshots of its ancestors. The
// kernel has not walked the path in such a snapshot, so the cluster checks that the caller may.
func (fs *fileSystem) lookupInherited(r *request, h *gofuse.InHeader, k entryKey) (cfs.Attr, error) {
	caller := cred(h)
	caller.Groups = groupsOf(r.credThread())
	a, err := fs.LookupInherited(r, caller, cfs.RootIno, k.dir, k.name)
	if err == nil && h.Uid == unknownID && k.dir.IsSnapshotsDir() {
		return cfs.Attr{}, cfs.Errorf("lookup", cfs.Access, "the caller is unknown")
	}
	return a, err
}

// Forget reports that the kernel has evicted an inode with its pages. A node ID is an inode number,
// so there is no node to release.
func (fs *fileSystem) Forget(node, lookups uint64) {
	fs.caches.distrustPages(cfs.Ino(node))
	fs.replacedViews.forget(cfs.Ino(node))
	fs.snapshot.count(cfs.Ino(node), -int64(lookups))
}

// make creates an inode of any type for Mknod, Mkdir and Symlink.
func (fs *fileSystem) make(r *request, h *gofuse.InHeader, name string, mode, umask, rdev uint32, target string, out *gofuse.EntryOut) gofuse.Status {
	if err := checkName(name); err != nil {
		return r.end(err)
	}
	var err error
	if mode&cfs.ModeType == cfs.ModeSocket { // The kernel does not retry bind(2).
		err = fs.rechecker.checkInode(r, changeEntries)
	} else {
		err = fs.rechecker.checkPath(r, changeEntries, 0)
	}
	if err == nil {
		err = fs.replacedViews.replace(r, h)
	}
	if err != nil {
		return r.end(err)
	}
	a, err := fs.namespace.Create(r, maker(h, umask), cfs.Ino(h.NodeId), name, mode, rdev, target, true)
	if err == nil {
		fs.setBare(a.Ino)
		fs.workDirs.created(r, name, &a)
		fs.fillEntry(r, out, entryKey{cfs.Ino(h.NodeId), name}, &a)
	}
	return r.end(err)
}

// Mknod makes a file, FIFO, socket or device node.
func (fs *fileSystem) Mknod(cancel <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status {
	mode := in.Mode
	if mode&cfs.ModeType == 0 {
		mode |= cfs.ModeRegular // as mknod(2) has it
	}
	return fs.make(fs.begin(opMknod, cancel, &in.InHeader), &in.InHeader, name, mode, in.Umask, in.Rdev, "", out)
}

// Mkdir makes a directory.
func (fs *fileSystem) Mkdir(cancel <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	mode := in.Mode&cfs.ModePerm | cfs.ModeDir
	return fs.make(fs.begin(opMkdir, cancel, &in.InHeader), &in.InHeader, name, mode, in.Umask, 0, "", out)
}

// Symlink makes a symbolic link.
func (fs *fileSystem) Symlink(cancel <-chan struct{}, h *gofuse.InHeader, target, name string, out *gofuse.EntryOut) gofuse.Status {
	r := fs.begin(opSymlink, cancel, h)
	if len(target) > cfs.MaxSymlink {
		return r.end(cfs.Errorf("symlink", cfs.NameTooLong, "target too long: %d bytes", len(target)))
	}
	return fs.make(r, h, name, cfs.ModeSymlink|0o777, 0, 0, target, out)
}

// Readlink reads a symbolic link. An inode's target never changes, so the kernel
// keeps it.
func (fs *fileSystem) Readlink(cancel <-chan struct{}, h *gofuse.InHeader) ([]byte, gofuse.Status) {
	r := fs.begin(opReadlink, cancel, h)
	target, err := fs.namespace.Readlink(r, cfs.Ino(h.NodeId))
	return []byte(target), r.end(gone(err))
}

// Link adds a name to an inode.
func (fs *fileSystem) Link(cancel <-chan struct{}, in *gofuse.LinkIn, name string, out *gofuse.EntryOut) gofuse.Status {
	r := fs.begin(opLink, cancel, &in.InHeader)
	if err := fs.rechecker.checkPath(r, changeEntries, 0); err != nil {
		return r.end(err)
	}
	if err := checkName(name); err != nil {
		return r.end(err)
	}
	a, err := fs.namespace.Link(r, cred(&in.InHeader), cfs.Ino(in.Oldnodeid), cfs.Ino(in.NodeId), name)
	if err == nil {
		fs.workDirs.copies.forget(a.Ino)
		fs.fillEntry(r, out, entryKey{cfs.Ino(in.NodeId), name}, &a)
	}
	return r.end(err)
}

// Unlink removes a name that is not a directory.
func (fs *fileSystem) Unlink(cancel <-chan struct{}, h *gofuse.InHeader, name string) gofuse.Status {
	r := fs.begin(opUnlink, cancel, h)
	if err := fs.rechecker.checkPath(r, changeEntries, 0); err != nil {
		return r.end(err)
	}
	return r.end(fs.removed(r, h, name, fs.namespace.Unlink(r, cred(h), cfs.Ino(h.NodeId), name)))
}

// Rmdir removes an empty directory.
func (fs *fileSystem) Rmdir(cancel <-chan struct{}, h *gofuse.InHeader, name string) gofuse.Status {
	r := fs.begin(opRmdir, cancel, h)
	if err := fs.rechecker.checkPath(r, changeEntries, 0); err != nil {
		return r.end(err)
	}
	return r.end(fs.removed(r, h, name, fs.namespace.Rmdir(r, cred(h), cfs.Ino(h.NodeId), name)))
}

// removed records that the kernel drops a cached entry, if err is nil. It returns err.
func (fs *fileSystem) removed(r *request, h *gofuse.InHeader, name string, err error) error {
	if err == nil {
		fs.caches.entries.removed(r, entryKey{cfs.Ino(h.NodeId), name})
	}
	return err
}

// Rename moves a name; Flags is that of renameat2(2).
func (fs *fileSystem) Rename(cancel <-chan struct{}, in *gofuse.RenameIn, name, newName string) gofuse.Status {
	r := fs.begin(opRename, cancel, &in.InHeader)
	dir := r.node
	newDir, newStandIn := fs.replacedViews.splitNode(in.Newdir)
	fs.movedDirs.observe(r, "")
	fs.movedDirs.renames.Add(1)
	defer fs.movedDirs.renames.Add(-1)
	if err := fs.rechecker.checkPath(r, changeEntries, newDir); err != nil {
		return r.end(err)
	}
	if in.Flags&^(cfs.RenameNoreplace|cfs.RenameExchange|cfs.RenameWhiteout) != 0 {
		return r.end(cfs.Errorf("rename", cfs.Invalid, "unsupported flags %#x", in.Flags))
	}
	if err := checkName(newName); err != nil {
		return r.end(err)
	}
	if in.Flags&^cfs.RenameWhiteout == 0 { // The other flags replace no file.
		if err := fs.pushBeforeReplace(r, dir, name, newDir, newName); err != nil {
			return r.end(err)
		}
	}
	direct := r.standIn == 0 && newStandIn == 0
	err := fs.renameEntry(r, entryKey{dir, name}, entryKey{newDir, newName}, in.Flags == cfs.RenameExchange, direct, func() error {
		return fs.namespace.Rename(r, cred(&in.InHeader), dir, name, newDir, newName, in.Flags)
	})
	if newStandIn != 0 {
		r.forgetOriginal(newDir)
	}
	return r.end(err)
}

// pushBeforeReplace gives the client all data of a file that is about to replace another, because
// the client commits it before the rename.
func (fs *fileSystem) pushBeforeReplace(r *request, dir cfs.Ino, name string, newDir cfs.Ino, newName string) error {
	if !fs.pass.AnyWritten() {
		return nil
	}
	if _, err := fs.namespace.Lookup(r, newDir, newName); cfs.KindOf(err) == cfs.NotFound {
		return nil
	}
	a, err := fs.namespace.Lookup(r, dir, name)
	if err != nil {
		return err
	}
	return fs.pass.PushForRename(r, a.Ino)
}

// lookupByNode is LOOKUP of "." and "..", which the kernel sends only for what it was given by a file
// handle (open_by_handle_at(2), the NFS server) and has forgotten: the inode itself, of any type, and
// a directory's parent. CAP_EXPORT_SUPPORT lets it ask. A node id is an inode number and those are never used
// twice, so that a handle stays good across mounts, and one of a removed inode is ESTALE.
func (fs *fileSystem) lookupByNode(r *request, node uint64, name string, out *gofuse.EntryOut) gofuse.Status {
	ino := cfs.Ino(node)
	if r.standIn != 0 && name == "." {
		return r.end(cfs.Errorf("lookup", cfs.Stale, "the handle is that of a stand-in"))
	}
	if name == ".." && ino.Live() == fs.root && !ino.IsSnapshotsDir() {
		ino = fs.root.SnapshotsDir() // Its parent in the snapshot is outside the mount.
	} else if name == ".." {
		var err error
		if ino, err = fs.inodes.OpenDir(ino).Parent(r); err != nil {
			return r.end(gone(err))
		}
	}
	a, err := fs.inodes.GetAttr(r, ino)
	if err == nil {
		out.NodeId = uint64(a.Ino) // no name is behind it, and nothing to keep
		fs.snapshot.count(a.Ino, 1)
		fs.fillAttr(r, &out.Attr, &a)
	}
	return r.end(gone(err))
}
