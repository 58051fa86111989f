package vfs

import (
	"cmp"
	"context"
	"os"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// Verifier tells a writer whether uncommitted writes may have been lost. A write is durable if a
// later Commit of the file succeeds and returns the same verifier as the write did. Otherwise the
// writer must repeat it. Every FS starts with a random verifier.
type Verifier uint64

// Verifier returns the current write verifier.
func (fs *FS) Verifier() Verifier { return Verifier(fs.files.verifier.Load()) }

// Preauthorized returns a view of fs whose ReadAt, WriteAt, Truncate and lock methods do not check
// the file's permissions. It is for a protocol that has checked them when the file was opened. The
// view shares the open files and the verifier of fs, and a read-only export stays read-only.
func (fs *FS) Preauthorized() *FS {
	view := *fs
	view.preauthorized = true
	return &view
}

// checkIO returns the attributes of a regular file that the caller may read or write by number.
//
// A stateless server cannot know what the mode was when the application opened the file. So, as in
// other NFS servers, the owner may always read and write, and execute permission allows reading.
func (fs *FS) checkIO(ctx context.Context, op string, cred cfs.Cred, ino cfs.Ino, want uint32) (cfs.Attr, error) {
	a, err := fs.attr(ctx, ino)
	if err == nil && want == perm.Write {
		err = fs.checkWritable(op, ino)
	}
	if err = cmp.Or(err, checkRegular(op, &a)); err != nil || fs.preauthorized || perm.ActsAsOwner(cred, &a) {
		return a, err
	}
	acl, err := fs.acl(ctx, cred, &a)
	if err != nil || want == perm.Read && perm.Allowed(cred, &a, acl, perm.Exec) {
		return a, err
	}
	return a, fail(op, perm.Check(cred, &a, acl, want))
}

// ReadAt reads a file by inode number, like [File.ReadAt]. Permissions are checked on every call.
// The owner, and a caller who may execute the file, can read it whatever its read bits are.
func (fs *FS) ReadAt(ctx context.Context, cred cfs.Cred, ino cfs.Ino, p []byte, off uint64) (int, error) {
	cred = fs.begin(cred)
	if _, err := fs.checkIO(ctx, "read", cred, ino, perm.Read); err != nil {
		return 0, err
	}
	f, err := fs.files.acquire(ctx, fileKey{ino: ino}, true)
	if err != nil {
		return 0, err
	}
	defer fs.files.release(f)
	n, err := f.file.Read(ctx, p, off)
	fs.users.Read(cred.UID, n)
	return n, err
}

// WriteAt writes a file by inode number, like [File.WriteAt]. Permissions are checked on every
// call, and the owner can write whatever the mode is. The data is buffered until Commit.
func (fs *FS) WriteAt(ctx context.Context, cred cfs.Cred, ino cfs.Ino, p []byte, off uint64) (int, Verifier, error) {
	cred = fs.begin(cred)
	verifier := fs.Verifier() // Any loss of this write changes it later.
	a, err := fs.checkIO(ctx, "write", cred, ino, perm.Write)
	if err != nil || len(p) == 0 {
		return 0, verifier, err
	}
	if cred.UID != 0 {
		if err := fs.dropPrivileges(ctx, cred, &a); err != nil {
			return 0, verifier, err
		}
	}
	f, err := fs.files.acquire(ctx, fileKey{ino: ino, write: true}, true)
	if err != nil {
		return 0, verifier, err
	}
	defer fs.files.release(f)
	n, err := f.file.Write(ctx, p, off)
	fs.users.Wrote(cred.UID, n)
	if err != nil {
		fs.files.noteLoss(f)
	}
	return n, verifier, err
}

// Truncate sets the size of a file by inode number, with the permission check of WriteAt.
func (fs *FS) Truncate(ctx context.Context, cred cfs.Cred, ino cfs.Ino, size uint64) error {
	cred = fs.begin(cred)
	a, err := fs.checkIO(ctx, "truncate", cred, ino, perm.Write)
	if err != nil {
		return err
	}
	file, err := fs.c.Open(ctx, ino, os.O_WRONLY)
	if err != nil {
		return err
	}
	if err = fs.truncate(ctx, cred, &a, size); err == nil && fs.export.Sync {
		err = file.Sync(ctx)
	}
	return cmp.Or(err, file.Close(ctx))
}

// Commit makes the earlier WriteAt calls on a file durable. It needs no permission, because the
// writes have already been accepted.
func (fs *FS) Commit(ctx context.Context, ino cfs.Ino) (Verifier, error) {
	f, err := fs.files.acquire(ctx, fileKey{ino: ino, write: true}, false)
	if f != nil {
		err = f.file.Sync(ctx)
		fs.files.noteLoss(f)
		fs.files.release(f)
	}
	if err == nil {
		_, err = fs.attr(ctx, ino)
	}
	return fs.Verifier(), err
}
