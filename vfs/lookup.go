package vfs

import (
	"context"
	"iter"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// The limits of a path walk, as in Linux.
const (
	MaxPath     = 4095 // bytes
	MaxSymlinks = 40

	// maxDepth bounds a walk towards the root. No path of MaxPath bytes is deeper.
	maxDepth = 4096
)

// ResolveFlags modify Resolve.
type ResolveFlags uint8

const (
	// NoFollow returns a symbolic link in the last component instead of following it.
	NoFollow ResolveFlags = 1 << iota
	// NoSymlinks returns cfs.Loop instead of following any symbolic link.
	NoSymlinks
)

// Lookup returns the inode that a name in a directory resolves to. The name may be "." or "..". The
// export's root is its own parent, and ".." is cfs.Stale in a directory that has left the export.
func (fs *FS) Lookup(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) (cfs.Attr, error) {
	a, err := fs.lookup(ctx, fs.begin(cred), dir, name)
	if err != nil {
		return cfs.Attr{}, err
	}
	return fs.export.callerAttr(a), nil
}

func (fs *FS) lookup(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) (cfs.Attr, error) {
	const op = "lookup"
	if len(name) > cfs.MaxName {
		return cfs.Attr{}, fail(op, cfs.NameTooLong)
	}
	d, err := fs.openDir(ctx, op, cred, dir, perm.Exec)
	switch {
	case err != nil:
		return cfs.Attr{}, err
	case name == "." || name == ".." && dir == fs.root:
		return d.Attr, nil
	case name != "..":
		a, err := fs.entry(ctx, dir, name)
		if cfs.KindOf(err) == cfs.NotFound && dir.MayInherit(name) {
			return fs.c.LookupInherited(ctx, cred, fs.root, dir, name)
		}
		return a, err
	case dir.Live() == fs.root && !dir.IsSnapshotsDir(): // Its parent in the snapshot is outside.
		return fs.attr(ctx, fs.root.SnapshotsDir())
	}
	parent, err := fs.c.OpenDirStream(dir).Parent(ctx)
	if err != nil {
		return cfs.Attr{}, err
	}
	inside, err := fs.isWithin(ctx, parent, fs.root)
	if err != nil {
		return cfs.Attr{}, err
	}
	if !inside {
		return cfs.Attr{}, cfs.Errorf(op, cfs.Stale, "the directory has been moved out of the export")
	}
	return fs.attr(ctx, parent)
}

// isWithin reports whether dir is ancestor or lies below it.
func (fs *FS) isWithin(ctx context.Context, dir, ancestor cfs.Ino) (_ bool, err error) {
	for range maxDepth {
		if dir == ancestor || dir.Live() == ancestor || ancestor == cfs.RootIno {
			return true, nil
		}
		if dir == cfs.RootIno {
			return false, nil
		}
		if dir, err = fs.c.OpenDirStream(dir).Parent(ctx); err != nil {
			return false, err
		}
	}
	return false, fail("lookup", cfs.Loop)
}

// Resolve returns the inode at a path. The export's root acts as the root directory, for relative
// paths, for ".." and for the targets of symbolic links, so the walk cannot leave the export.
func (fs *FS) Resolve(ctx context.Context, cred cfs.Cred, path string, flags ResolveFlags) (cfs.Attr, error) {
	a, err := fs.resolve(ctx, fs.begin(cred), path, flags)
	if err != nil {
		return cfs.Attr{}, err
	}
	return fs.export.callerAttr(a), nil
}

func (fs *FS) resolve(ctx context.Context, cred cfs.Cred, path string, flags ResolveFlags) (cfs.Attr, error) {
	const op = "resolve path"
	switch {
	case path == "":
		return cfs.Attr{}, fail(op, cfs.NotFound)
	case len(path) > MaxPath:
		return cfs.Attr{}, fail(op, cfs.NameTooLong)
	}
	// ".." goes back along the directories walked, so a concurrent rename cannot lead outside.
	dirs := append(make([]cfs.Ino, 0, 16), fs.root)
	for links := 0; ; {
		if path = strings.TrimLeft(path, "/"); path == "" {
			return fs.attr(ctx, dirs[len(dirs)-1])
		}
		name, _, more := strings.Cut(path, "/")
		dir, rest := dirs[len(dirs)-1], path[len(name):]
		if name == ".." {
			name, dirs = ".", dirs[:max(len(dirs)-1, 1)]
		}
		a, err := fs.lookup(ctx, cred, dir, name)
		switch path = rest; {
		case err != nil:
			return cfs.Attr{}, err
		case name == ".":
		case a.Mode&cfs.ModeType == cfs.ModeSymlink && (more || flags&NoFollow == 0):
			if links++; links > MaxSymlinks || flags&NoSymlinks != 0 {
				return cfs.Attr{}, fail(op, cfs.Loop)
			}
			target, err := fs.c.Readlink(ctx, a.Ino)
			if err != nil {
				return cfs.Attr{}, deletedIsNotFound(op, err)
			}
			if path = target + rest; strings.HasPrefix(target, "/") {
				dirs = dirs[:1]
			}
		case !more:
			return a, nil
		case !a.IsDir():
			return cfs.Attr{}, fail(op, cfs.NotDir)
		default:
			dirs = append(dirs, a.Ino)
		}
	}
}

// Readlink returns the target of a symbolic link, which needs no permission.
func (fs *FS) Readlink(ctx context.Context, ino cfs.Ino) (string, error) {
	return fs.c.Readlink(ctx, ino)
}

// ReadDir lists the entries of a directory that follow a name, in name order and without "." and
// "..". An empty name is the start. An error ends the sequence.
//
// An entry's Attr is nil if its attributes are not cached or the caller may not search dir.
func (fs *FS) ReadDir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, after string) iter.Seq2[cfs.Dirent, error] {
	return fs.list(ctx, cred, dir, func(_ bool, yield func(cfs.Dirent) bool) error {
		for pos := after; ; {
			entries, err := fs.c.ReadDirAfter(ctx, dir, pos)
			if len(entries) == 0 {
				return err
			}
			for _, e := range entries {
				if pos = e.Name; !yield(e) {
					return nil
				}
			}
		}
	})
}

// ReadDirByCookie is like ReadDir, but orders the entries by [cfs.Cookie] of their names and starts
// after a cookie, or at the start for 0. Cookies are valid on every client and never expire. With
// withAttrs false, the entries have no attributes and the listing is cheaper.
func (fs *FS) ReadDirByCookie(ctx context.Context, cred cfs.Cred, dir cfs.Ino, after uint64, withAttrs bool) iter.Seq2[cfs.Dirent, error] {
	return fs.list(ctx, cred, dir, func(maySearch bool, yield func(cfs.Dirent) bool) error {
		return fs.c.OpenDirStream(dir).Read(ctx, after, withAttrs && maySearch, func(e cfs.Dirent, _ uint64) bool {
			if !withAttrs {
				e.Attr = nil
			}
			return yield(e)
		})
	})
}

// list checks that the caller may read dir, and yields the entries that read produces.
func (fs *FS) list(ctx context.Context, cred cfs.Cred, dir cfs.Ino, read func(maySearch bool, yield func(cfs.Dirent) bool) error) iter.Seq2[cfs.Dirent, error] {
	cred = fs.begin(cred)
	return func(yield func(cfs.Dirent, error) bool) {
		d, err := fs.openDir(ctx, "read directory", cred, dir, perm.Read)
		if err == nil {
			maySearch := perm.Allowed(cred, &d.Attr, d.acl, perm.Exec)
			err = read(maySearch, func(e cfs.Dirent) bool {
				if e.Attr == nil || !maySearch {
					return yield(cfs.Dirent{Name: e.Name, Ino: e.Ino, Mode: e.Mode & cfs.ModeType}, nil)
				}
				e.Attr = new(fs.export.callerAttr(*e.Attr))
				return yield(e, nil)
			})
		}
		if err != nil {
			yield(cfs.Dirent{}, err)
		}
	}
}
