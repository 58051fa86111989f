package simkernel

import (
	"context"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// withDir opens a directory, calls body with its handle, and closes it.
func (k *Kernel) withDir(ctx context.Context, cred cfs.Cred, id cfs.Ino, body func(t *thread, dir *inode, fh uint64) error) error {
	return k.runIn(ctx, cred, id, func(t *thread, dir *inode) error {
		if err := t.permit(dir, perm.Read); err != nil {
			return err
		}
		var out gofuse.OpenOut
		err := t.request("OPENDIR", id, func(h gofuse.InHeader) gofuse.Status {
			return t.fs.OpenDir(t.killed, &gofuse.OpenIn{InHeader: h, Flags: largeFile}, &out)
		})
		if err != nil {
			return err
		}
		defer t.release(dir, out.Fh, t.fs.ReleaseDir)
		return body(t, dir, out.Fh)
	})
}

// SyncDir is fsync(2) of a new descriptor of a directory.
func (k *Kernel) SyncDir(ctx context.Context, id cfs.Ino) error {
	return k.withDir(ctx, cfs.Cred{}, id, func(t *thread, dir *inode, fh uint64) error {
		defer t.lock(dir)()
		return t.request("FSYNCDIR", id, func(h gofuse.InHeader) gofuse.Status {
			return t.fs.FsyncDir(t.killed, &gofuse.FsyncIn{InHeader: h, Fh: fh})
		})
	})
}

// ReadDir returns a directory's entries without "." and "..", in the order of getdents(2).
func (k *Kernel) ReadDir(ctx context.Context, cred cfs.Cred, id cfs.Ino) (all []cfs.Dirent, _ error) {
	err := k.withDir(ctx, cred, id, func(t *thread, dir *inode, fh uint64) error {
		all = nil
		for off := uint64(0); ; {
			entries, err := t.getdents(dir, fh, off)
			if err != nil || len(entries) == 0 {
				return err
			}
			for _, e := range entries {
				if off = e.Off; e.Name != "." && e.Name != ".." {
					all = append(all, cfs.Dirent{Name: e.Name, Ino: cfs.Ino(e.Ino), Mode: e.Mode})
				}
			}
		}
	})
	return all, err
}

func (t *thread) getdents(dir *inode, fh, off uint64) ([]gofuse.DirEntry, error) {
	defer t.acquire(dir.lock, shared)()
	plus, handler := off == 0 || dir.statted, t.fs.ReadDir
	if dir.statted = false; plus {
		handler = t.fs.ReadDirPlus
	}
	list, sent := gofuse.NewDirEntryList(make([]byte, pageBytes), off), t.version
	err := t.request("READDIR", dir.id, func(h gofuse.InHeader) gofuse.Status {
		return handler(t.killed, &gofuse.ReadIn{InHeader: h, Fh: fh, Offset: off, Size: pageBytes}, list)
	})
	if dir.invalid |= attrTimes; err != nil {
		return nil, err
	}
	if !plus {
		return gofuse.ParseDirEntries(list.Bytes())
	}
	entries, replies, err := gofuse.ParseDirLookupEntries(list.Bytes())
	for i, e := range entries {
		if replies[i].NodeId != 0 {
			t.waitWhile(nil, func() bool { return dir.lookups[e.Name] })
			t.storeEntry(dir, e.Name, &replies[i], sent).inode.acl = nil
		}
	}
	return entries, err
}
