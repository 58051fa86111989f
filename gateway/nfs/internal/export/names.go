package export

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/vfs"
)

// The changes in this file fail if they are repeated, so a retransmission needs the result of the
// original. A canceled command has no result. They therefore do not start for an abandoned request,
// but are never canceled once they have started. Those that can destroy a file name the inode that
// they expect, so that a late one leaves a newer file alone.

// maxConditionalAttempts bounds the attempts that name an inode. Otherwise a client could starve
// while others keep replacing the same name.
const maxConditionalAttempts = 3

// runToEnd runs a change until it has a result, unless its request is already abandoned.
func runToEnd(ctx context.Context, change func(context.Context) (vfs.Result, error)) (vfs.Result, error) {
	if err := contact.Check(ctx); err != nil {
		return vfs.Result{}, err
	}
	return change(contact.Detach(ctx))
}

// CreateGuarded is like Create, for a request that fails if the name exists.
func (o Object) CreateGuarded(ctx context.Context, cred cfs.Cred, name string, n Node) (vfs.Result, error) {
	return runToEnd(ctx, func(ctx context.Context) (vfs.Result, error) { return o.Create(ctx, cred, name, n) })
}

// Link gives an inode a name in the directory o.
func (o Object) Link(ctx context.Context, cred cfs.Cred, ino cfs.Ino, name string) (vfs.Result, error) {
	return runToEnd(ctx, func(ctx context.Context) (vfs.Result, error) { return o.FS.Link(ctx, cred, ino, o.Ino, name) })
}

// Rmdir removes an empty directory from the directory o.
func (o Object) Rmdir(ctx context.Context, cred cfs.Cred, name string) (vfs.Result, error) {
	return runToEnd(ctx, func(ctx context.Context) (vfs.Result, error) { return o.FS.Rmdir(ctx, cred, o.Ino, name) })
}

// Unlink removes a name that is not a directory from the directory o.
func (o Object) Unlink(ctx context.Context, cred cfs.Cred, name string) (vfs.Result, error) {
	for range maxConditionalAttempts {
		victim, err := o.FS.Lookup(ctx, cred, o.Ino, name)
		if err != nil { // The removal fails too, and knows which error takes precedence.
			return o.FS.Unlink(ctx, cred, o.Ino, name)
		}
		r, err := runToEnd(ctx, func(ctx context.Context) (vfs.Result, error) {
			return o.FS.UnlinkIf(ctx, cred, o.Ino, name, victim.Ino)
		})
		if cfs.KindOf(err) != cfs.Conflict {
			return r, err
		}
	}
	return runToEnd(ctx, func(ctx context.Context) (vfs.Result, error) { return o.FS.Unlink(ctx, cred, o.Ino, name) })
}

// Rename moves a name from the directory o to newDir.
func (o Object) Rename(ctx context.Context, cred cfs.Cred, name string, newDir cfs.Ino, newName string) (vfs.Result, error) {
	// The caller has not asked for a free name, so it does not rely on one as a lock file does.
	ctx = context.WithValue(ctx, client.Unclaimed{}, true)
	rename := func(opts vfs.RenameOptions) (vfs.Result, error) {
		return runToEnd(ctx, func(ctx context.Context) (vfs.Result, error) {
			return o.FS.Rename(ctx, cred, o.Ino, name, newDir, newName, opts)
		})
	}
	for range maxConditionalAttempts {
		target, err := o.FS.Lookup(ctx, cred, newDir, newName)
		if err != nil && !errors.Is(err, cfs.NotFound) { // as in Unlink
			return o.FS.Rename(ctx, cred, o.Ino, name, newDir, newName, vfs.RenameOptions{})
		}
		r, err := rename(vfs.RenameOptions{IfTarget: target.Ino, NoReplace: target.Ino == 0})
		if kind := cfs.KindOf(err); kind != cfs.Conflict && kind != cfs.Exists {
			return r, err
		}
	}
	return rename(vfs.RenameOptions{})
}
