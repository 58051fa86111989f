package vfs

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// Result holds the attributes of the inodes that a namespace change has touched, as of its end or
// later. A directory's are zero if they could not be fetched.
type Result struct {
	Attr   cfs.Attr // the created or linked inode; zero for other operations
	Dir    cfs.Attr // the parent directory, or the old parent of a rename
	NewDir cfs.Attr // the new parent of a rename
}

// dirAttr returns a directory's attributes for a Result. The change has already succeeded, so a
// failure only leaves them out.
func (fs *FS) dirAttr(ctx context.Context, dir cfs.Ino) cfs.Attr {
	a, _ := fs.GetAttr(ctx, dir)
	return a
}

// isName reports whether a directory entry can have this name, apart from its length.
func isName(name string) bool {
	return name != "" && name != "." && name != ".." && !strings.ContainsAny(name, "/\x00")
}

func checkName(op, name string) error {
	switch {
	case !isName(name):
		return fail(op, cfs.Invalid)
	case len(name) > cfs.MaxName:
		return fail(op, cfs.NameTooLong)
	}
	return nil
}

// parentFor returns the directory in which the caller wants to add a name.
func (fs *FS) parentFor(ctx context.Context, op string, cred cfs.Cred, dir cfs.Ino, name string) (directory, error) {
	if err := checkName(op, name); err != nil {
		return directory{}, err
	}
	return fs.openDir(ctx, op, cred, dir, perm.Exec)
}

// checkAdd checks that the caller may add a name to d, and then returns the error denied, which may
// be nil. An existing name takes precedence over these errors. Otherwise the name is looked up only
// if the cache suggests that it exists, because the operation itself detects that.
func (fs *FS) checkAdd(ctx context.Context, op string, cred cfs.Cred, d *directory, name string, denied error) error {
	denied = cmp.Or(fs.checkWritable(op, d.Ino), fail(op, perm.Check(cred, &d.Attr, d.acl, perm.Write|perm.Exec)), denied)
	if cached, _ := fs.c.LeasedName(d.Ino, name); denied == nil && cached == 0 {
		return nil
	}
	switch _, err := fs.entry(ctx, d.Ino, name); {
	case err == nil:
		return fail(op, cfs.Exists)
	case !errors.Is(err, cfs.NotFound):
		return err
	}
	return denied
}

// Mkdir creates a directory. The caller's umask applies unless the parent has a default ACL.
func (fs *FS) Mkdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode uint32) (Result, error) {
	return fs.create(ctx, fs.begin(cred), dir, name, cfs.ModeDir|mode&cfs.ModePerm, 0, "")
}

// Symlink creates a symbolic link to target.
func (fs *FS) Symlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name, target string) (Result, error) {
	return fs.create(ctx, fs.begin(cred), dir, name, cfs.ModeSymlink|0o777, 0, target)
}

// Mknod creates a regular file, FIFO, socket or device, according to the type bits of mode. Only
// user 0 may create a device.
func (fs *FS) Mknod(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode, rdev uint32) (Result, error) {
	if t := mode & cfs.ModeType; t == cfs.ModeDir || t == cfs.ModeSymlink {
		return Result{}, fail("mknod", cfs.Invalid)
	}
	return fs.create(ctx, fs.begin(cred), dir, name, mode, rdev, "")
}

// CreateWithTimes creates a regular file under a name that must not exist, and sets its access and
// modification times atomically with that. Below cfs.LevelObjects the times are ignored.
func (fs *FS) CreateWithTimes(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode uint32, atimeNS, mtimeNS int64) (Result, error) {
	cred = fs.begin(cred)
	mode, err := fs.checkCreate(ctx, cred, dir, name, cfs.ModeRegular|mode&cfs.ModePerm)
	if err != nil {
		return Result{}, err
	}
	a, err := fs.c.CreateWithTimes(ctx, cred, dir, name, mode, atimeNS, mtimeNS)
	if err != nil {
		return Result{}, err
	}
	return Result{Attr: fs.export.callerAttr(a), Dir: fs.dirAttr(ctx, dir)}, nil
}

func (fs *FS) create(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode, rdev uint32, target string) (Result, error) {
	a, err := fs.newInode(ctx, cred, dir, name, mode, rdev, target)
	if err != nil {
		return Result{}, err
	}
	return Result{Attr: fs.export.callerAttr(a), Dir: fs.dirAttr(ctx, dir)}, nil
}

// newInode creates an inode under a name that must not exist.
func (fs *FS) newInode(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode, rdev uint32, target string) (cfs.Attr, error) {
	mode, err := fs.checkCreate(ctx, cred, dir, name, mode)
	if err != nil {
		return cfs.Attr{}, err
	}
	return fs.c.Create(ctx, cred, dir, name, mode, rdev, target, true)
}

// checkCreate checks that the caller may create an inode, and returns the mode to give it.
func (fs *FS) checkCreate(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode uint32) (uint32, error) {
	const op = "create"
	d, err := fs.parentFor(ctx, op, cred, dir, name)
	if err != nil {
		return 0, err
	}
	var denied error
	if t := mode & cfs.ModeType; (t == cfs.ModeChar || t == cfs.ModeBlock) && cred.UID != 0 {
		denied = fail(op, cfs.Permission)
	}
	return perm.CreateMode(cred, &d.Attr, mode), fs.checkAdd(ctx, op, cred, &d, name, denied)
}

// Link gives an inode another name.
func (fs *FS) Link(ctx context.Context, cred cfs.Cred, ino, dir cfs.Ino, name string) (Result, error) {
	const op = "link"
	cred = fs.begin(cred)
	d, err := fs.parentFor(ctx, op, cred, dir, name)
	if err != nil {
		return Result{}, err
	}
	if _, err := fs.attr(ctx, ino); err != nil {
		return Result{}, deletedIsNotFound(op, err)
	}
	if err := fs.checkAdd(ctx, op, cred, &d, name, nil); err != nil {
		return Result{}, err
	}
	a, err := fs.c.Link(ctx, cred, ino, dir, name)
	if err != nil {
		return Result{}, err
	}
	return Result{Attr: fs.export.callerAttr(a), Dir: fs.dirAttr(ctx, dir)}, nil
}

// Unlink removes a name that is not a directory.
func (fs *FS) Unlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) (Result, error) {
	return fs.remove(ctx, "unlink", fs.begin(cred), dir, name, fs.c.Unlink)
}

// UnlinkIf is like Unlink, but returns cfs.Conflict unless the name resolves to target. The
// comparison and the removal are atomic.
func (fs *FS) UnlinkIf(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, target cfs.Ino) (Result, error) {
	return fs.remove(ctx, "unlink", fs.begin(cred), dir, name, func(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
		return fs.c.UnlinkIf(ctx, cred, dir, name, target)
	})
}

// Rmdir removes an empty directory.
func (fs *FS) Rmdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) (Result, error) {
	return fs.remove(ctx, "rmdir", fs.begin(cred), dir, name, fs.c.Rmdir)
}

// PruneDir is like Rmdir, but returns cfs.Conflict if the name does not resolve to target, or if
// that is a volume or has an extended attribute in the user namespace. It needs cfs.LevelObjects.
func (fs *FS) PruneDir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, target cfs.Ino) (Result, error) {
	return fs.remove(ctx, "rmdir", fs.begin(cred), dir, name, func(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
		parent, err := fs.attr(ctx, dir)
		if err != nil {
			return err
		}
		if a, err := fs.entry(ctx, dir, name); err == nil && a.Volume != parent.Volume {
			return fail("rmdir", cfs.Conflict) // Its quota would go with it.
		}
		return fs.c.PruneDir(ctx, cred, dir, name, target)
	})
}

func (fs *FS) remove(ctx context.Context, op string, cred cfs.Cred, dir cfs.Ino, name string, do func(context.Context, cfs.Cred, cfs.Ino, string) error) (Result, error) {
	d, err := fs.openDir(ctx, op, cred, dir, perm.Exec)
	if err = cmp.Or(err, fs.checkWritable(op, dir)); err != nil {
		return Result{}, err
	}
	victim, err := fs.entry(ctx, dir, name)
	if err != nil {
		return Result{}, err
	}
	if err := fail(op, perm.CheckRemove(cred, &d.Attr, d.acl, &victim)); err != nil {
		return Result{}, err
	}
	cred.Enforce = cred.Enforce || d.isStickyFor(cred)
	if err := do(ctx, cred, dir, name); err != nil {
		return Result{}, err
	}
	return Result{Dir: fs.dirAttr(ctx, dir)}, nil
}

// RenameOptions are the conditions of a rename. At most one may be set.
type RenameOptions struct {
	// NoReplace returns cfs.Exists if the new name exists.
	NoReplace bool
	// Exchange swaps the two names, which must both exist.
	Exchange bool
	// IfTarget, unless 0, returns cfs.Conflict if the new name does not resolve to this inode.
	IfTarget cfs.Ino
}

// Rename moves a name. The condition in opts is checked atomically with the rename.
func (fs *FS) Rename(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, newDir cfs.Ino, newName string, opts RenameOptions) (Result, error) {
	var flags uint32
	switch opts {
	case RenameOptions{IfTarget: opts.IfTarget}:
	case RenameOptions{NoReplace: true}:
		flags = cfs.RenameNoreplace
	case RenameOptions{Exchange: true}:
		flags = cfs.RenameExchange
	default:
		return Result{}, fail("rename", cfs.Invalid)
	}
	cred = fs.begin(cred)
	err := fs.checkRename(ctx, &cred, dir, name, newDir, newName, opts)
	switch {
	case err != nil:
	case opts.IfTarget != 0:
		err = fs.c.RenameIf(ctx, cred, dir, name, newDir, newName, opts.IfTarget)
	default:
		err = fs.c.Rename(ctx, cred, dir, name, newDir, newName, flags)
	}
	if err != nil {
		return Result{}, err
	}
	return Result{Dir: fs.dirAttr(ctx, dir), NewDir: fs.dirAttr(ctx, newDir)}, nil
}

// checkRename checks a rename, and sets caller.Enforce if the state machine must check it again.
func (fs *FS) checkRename(ctx context.Context, caller *cfs.Cred, dir cfs.Ino, name string, newDir cfs.Ino, newName string, opts RenameOptions) error {
	const op = "rename"
	cred := *caller
	if err := checkName(op, newName); err != nil {
		return err
	}
	from, err := fs.openDir(ctx, op, cred, dir, perm.Exec)
	if err != nil {
		return err
	}
	to, err := fs.openDir(ctx, op, cred, newDir, perm.Exec)
	if err = cmp.Or(err, fs.checkWritable(op, dir), fs.checkWritable(op, newDir)); err != nil {
		return err
	}
	caller.Enforce = cred.Enforce || from.isStickyFor(cred) || to.isStickyFor(cred)
	r := &perm.Rename{
		FromDir: perm.Inode{Attr: &from.Attr, ACL: from.acl}, ToDir: perm.Inode{Attr: &to.Attr, ACL: to.acl},
		Exchange: opts.Exchange,
	}
	if r.Source, err = fs.renameOperand(ctx, cred, dir, name); err != nil {
		return err
	}
	r.Target, err = fs.renameOperand(ctx, cred, newDir, newName)
	switch exists := err == nil; {
	case !exists && (opts.Exchange || !errors.Is(err, cfs.NotFound)):
		return err
	case opts.IfTarget != 0 && (!exists || r.Target.Attr.Ino != opts.IfTarget):
		return fail(op, cfs.Conflict)
	case opts.NoReplace && exists:
		return fail(op, cfs.Exists)
	}
	denied := fail(op, perm.CheckRename(cred, r))
	if denied == nil {
		return nil // The rename itself detects a cycle.
	}
	return cmp.Or(fs.checkCycle(ctx, r), denied)
}

// renameOperand looks up the source or target of a rename.
func (fs *FS) renameOperand(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) (perm.Inode, error) {
	a, err := fs.entry(ctx, dir, name)
	if err != nil {
		return perm.Inode{}, err
	}
	n := perm.Inode{Attr: &a}
	if a.IsDir() {
		n.ACL, err = fs.acl(ctx, cred, &a)
	}
	return n, deletedIsNotFound("rename", err)
}

// checkCycle rejects a rename of a directory into its own subtree, or over one of its ancestors.
func (fs *FS) checkCycle(ctx context.Context, r *perm.Rename) error {
	check := func(dir, moved *cfs.Attr, k cfs.Kind) error {
		if moved == nil || !moved.IsDir() {
			return nil
		}
		if within, err := fs.isWithin(ctx, dir.Ino, moved.Ino); !within {
			return err
		}
		return fail("rename", k)
	}
	overAncestor := cfs.NotEmpty
	if r.Exchange {
		overAncestor = cfs.Invalid
	}
	return cmp.Or(check(r.ToDir.Attr, r.Source.Attr, cfs.Invalid), check(r.FromDir.Attr, r.Target.Attr, overAncestor))
}
