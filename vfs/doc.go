// Package vfs does for a gateway what the kernel does for a FUSE mount: it checks the permissions
// of many users over one [client.Client], enforces open modes, and confines paths to an export.
//
//	fs, err := vfs.New(ctx, c, vfs.Export{Path: "/data", Sync: true})
//	if err != nil {
//		return err
//	}
//	defer fs.Close(ctx)
//	user := cfs.Cred{UID: 1000, GID: 1000}
//	attr, err := fs.Resolve(ctx, user, "logs/today", 0)
//	if err != nil {
//		return err
//	}
//	n, err := fs.ReadAt(ctx, user, attr.Ino, buf, 0)
//
// Programs that act as one user and work with paths should use package sdk instead.
//
// # Permissions
//
// Every call takes the caller's credentials, which the [Export] maps and squashes. They are checked
// by the rules of package perm against attributes and ACLs that the client caches under leases, so
// a check usually needs no request. As on a mount, another client may change a mode between the
// check and the operation. With [Export.Sync] the metadata servers repeat the check atomically for
// namespace and attribute changes.
//
// # Inode numbers
//
// Live inode numbers are never reused. An FS does not check that an inode number given to it lies
// inside the export, so a gateway must authenticate its file handles, and reject a link or rename
// between exports.
//
// If a directory is moved out of the export, its number still gives access to its subtree, but not
// to its new parent.
//
// An inode in a snapshot has its own number, and a change to it is cfs.ReadOnly. It is cfs.Stale
// after the snapshot's deletion.
//
// A file that has lost its last name is cfs.Stale, except through a [File] that was already open,
// and while [client.Client.Keep] is in effect.
//
// # Errors
//
// Errors are [*cfs.Error] values, and [cfs.Errno] converts them. An operation in a deleted
// directory is cfs.NotFound, as in POSIX, and also matches cfs.Stale with errors.Is.
//
// # File I/O
//
// A stateful protocol calls [FS.Open] and uses the [File], whose permissions are checked once. A
// stateless one calls [FS.ReadAt], [FS.WriteAt] and [FS.Commit] with inode numbers, and compares
// their [Verifier] results to detect lost writes.
//
// All methods are safe for concurrent use. No lock is held across a request.
package vfs
