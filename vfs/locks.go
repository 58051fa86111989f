package vfs

import (
	"context"
	"crypto/sha256"
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// LockOwner returns the cfs.Lock.Owner for a lock owner that a protocol identifies by some byte
// strings. The result is the same after a restart, as ReclaimLock requires.
func LockOwner(parts ...[]byte) uint64 {
	var text []byte
	for _, p := range parts {
		text = append(binary.BigEndian.AppendUint32(text, uint32(len(p))), p...)
	}
	sum := sha256.Sum256(text)
	return binary.BigEndian.Uint64(sum[:])
}

// SetLock sets or removes a lock, as [client.Client.SetLock] does. It conflicts with the locks of
// mounts and of other gateways. The caller needs permission to read or write the file, as for
// ReadAt and WriteAt, and only a caller who can write may set a write lock.
func (fs *FS) SetLock(ctx context.Context, cred cfs.Cred, ino cfs.Ino, l cfs.Lock, wait bool) error {
	if err := fs.checkLock(ctx, cred, ino, l.Type); err != nil {
		return err
	}
	return fs.c.SetLock(ctx, ino, l, wait)
}

// ReclaimLock takes over a lock from an earlier process of this gateway, as
// [client.Client.ReclaimLock] does. It returns cfs.NoLease if the lock was not held all the time.
func (fs *FS) ReclaimLock(ctx context.Context, cred cfs.Cred, ino cfs.Ino, l cfs.Lock) error {
	if err := fs.checkLock(ctx, cred, ino, l.Type); err != nil {
		return err
	}
	return fs.c.ReclaimLock(ctx, ino, l)
}

// TestLock returns a lock that conflicts with l, or one of type cfs.LockNone.
func (fs *FS) TestLock(ctx context.Context, cred cfs.Cred, ino cfs.Ino, l cfs.Lock) (cfs.Lock, error) {
	if err := fs.checkLock(ctx, cred, ino, cfs.LockRead); err != nil {
		return cfs.Lock{}, err
	}
	return fs.c.GetLock(ctx, ino, l)
}

// ReleaseLocks removes all byte-range locks that an owner has on a file.
func (fs *FS) ReleaseLocks(ctx context.Context, ino cfs.Ino, owner uint64) error {
	return fs.c.ReleaseOwner(ctx, ino, cfs.LockPosix, owner)
}

// Session returns the gateway's current session with the cluster. If it differs from the session in
// which a lock was set, that lock has been lost.
func (fs *FS) Session() cfs.SessionID { return fs.c.Session() }

func (fs *FS) checkLock(ctx context.Context, cred cfs.Cred, ino cfs.Ino, typ cfs.LockType) error {
	if typ == cfs.LockNone {
		return nil
	}
	cred = fs.begin(cred)
	_, err := fs.checkIO(ctx, "lock", cred, ino, perm.Write)
	if err != nil && typ == cfs.LockRead {
		_, err = fs.checkIO(ctx, "lock", cred, ino, perm.Read)
	}
	return err
}

// SetLock is like [FS.SetLock], but the file's open mode decides what is permitted: a read lock
// needs read access, and a write lock write access.
func (f *File) SetLock(ctx context.Context, l cfs.Lock, wait bool) error {
	if err := f.checkMode("lock", lockMode(l.Type)); err != nil {
		return err
	}
	return f.fs.c.SetLock(ctx, f.ino, l, wait)
}

// ReclaimLock is like [FS.ReclaimLock], with the permission check of [File.SetLock].
func (f *File) ReclaimLock(ctx context.Context, l cfs.Lock) error {
	if err := f.checkMode("lock", lockMode(l.Type)); err != nil {
		return err
	}
	return f.fs.c.ReclaimLock(ctx, f.ino, l)
}

func lockMode(typ cfs.LockType) uint32 {
	switch typ {
	case cfs.LockRead:
		return perm.Read
	case cfs.LockWrite:
		return perm.Write
	}
	return 0
}
