package export

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/vfs"
)

// The modes of files for which the client gives none.
const defaultFileMode, defaultDirMode = 0o600, 0o700

const setTimes = cfs.SetAtime | cfs.SetMtime

// Change is the attributes that a client wants to set.
type Change struct {
	Mask cfs.SetMask
	To   cfs.Attr
	// Umask applies to the mode of a new inode, unless its directory has a default ACL.
	Umask uint32
}

// Apply sets attributes. The owner of a file may set its size whatever the mode is, because the
// client may have opened it before the mode changed.
func (o Object) Apply(ctx context.Context, cred cfs.Cred, ch Change) (cfs.Attr, error) {
	a, err := o.SetAttr(ctx, cred, ch)
	if ch.Mask&cfs.SetSize == 0 || !errors.Is(err, cfs.Access) {
		return a, err
	}
	if err := o.FS.Truncate(ctx, cred, o.Ino, ch.To.Size); err != nil {
		return a, err
	}
	ch.Mask &^= cfs.SetSize
	return o.SetAttr(ctx, cred, ch)
}

// Node describes an inode to create.
type Node struct {
	Type   uint32 // the type bits of a mode
	Rdev   uint32
	Target string // of a symbolic link
	Change
}

// Create adds a new inode to the directory o. As in other servers, an owner or group that the
// caller may not set is ignored.
func (o Object) Create(ctx context.Context, cred cfs.Cred, name string, n Node) (r vfs.Result, err error) {
	cred.Umask = n.Umask
	mode := uint32(defaultFileMode)
	if n.Mask&cfs.SetMode != 0 {
		mode = n.To.Mode
	} else if n.Type == cfs.ModeDir {
		mode = defaultDirMode
	}
	switch {
	case len(n.Target) > cfs.MaxSymlink:
		err = cfs.NameTooLong
	case strings.ContainsRune(n.Target, 0): // The kernel of a mount could not return it.
		err = cfs.Invalid
	case n.Type == cfs.ModeSymlink:
		r, err = o.FS.Symlink(ctx, cred, o.Ino, name, n.Target)
	case n.Type == cfs.ModeDir:
		r, err = o.FS.Mkdir(ctx, cred, o.Ino, name, mode)
	case n.Type == cfs.ModeRegular && n.Mask&setTimes == setTimes:
		r, err = o.FS.CreateWithTimes(ctx, cred, o.Ino, name, mode, n.To.AtimeNS, n.To.MtimeNS)
	default:
		r, err = o.FS.Mknod(ctx, cred, o.Ino, name, n.Type|mode, n.Rdev)
	}
	if err == nil {
		r.Attr, err = o.initialize(ctx, cred, r.Attr, n.Change)
	}
	return r, err
}

// CreateExclusive adds a regular file to the directory o, and stores a verifier in its times, which
// the client then sets. If the name exists with that verifier, the request is a repetition, perhaps
// after a crash. It then returns that file with created false, and without the directory.
func (o Object) CreateExclusive(ctx context.Context, cred cfs.Cred, name string, ch Change, verifier uint64) (r vfs.Result, created bool, err error) {
	ch.Mask |= setTimes
	ch.To.AtimeNS, ch.To.MtimeNS = int64(verifier>>32)*int64(time.Second), int64(uint32(verifier))*int64(time.Second)
	if r, err = o.Create(ctx, cred, name, Node{Type: cfs.ModeRegular, Change: ch}); !errors.Is(err, cfs.Exists) {
		return r, err == nil, err
	}
	a, lookupErr := o.FS.Lookup(ctx, cred, o.Ino, name)
	switch {
	case lookupErr != nil && !errors.Is(lookupErr, cfs.NotFound):
		err = lookupErr
	case a.IsRegular() && hasTimes(&a, &ch.To) && (a.Size == 0 || a.Size == ch.To.Size):
		r.Attr, err = o.initialize(ctx, cred, a, ch)
	}
	return r, false, err
}

func hasTimes(a, want *cfs.Attr) bool { return a.AtimeNS == want.AtimeNS && a.MtimeNS == want.MtimeNS }

// initialize sets the attributes that the creation of an inode has not set, and returns the result.
func (e *Export) initialize(ctx context.Context, cred cfs.Cred, a cfs.Attr, ch Change) (cfs.Attr, error) {
	ch.Mask &^= cfs.SetMode | cfs.SetAtimeNow | cfs.SetMtimeNow
	if ch.To.Size == a.Size || !a.IsRegular() {
		ch.Mask &^= cfs.SetSize
	}
	if ch.Mask&cfs.SetSize == 0 && hasTimes(&a, &ch.To) { // A new size would change the mtime.
		ch.Mask &^= setTimes
	}
	if ch.To.UID == a.UID {
		ch.Mask &^= cfs.SetUID
	}
	if ch.To.GID == a.GID {
		ch.Mask &^= cfs.SetGID
	}
	if ch.Mask == 0 {
		return a, nil
	}
	o := Object{e, a.Ino}
	a, err := o.Apply(ctx, cred, ch)
	if errors.Is(err, cfs.Permission) {
		ch.Mask &^= cfs.SetUID | cfs.SetGID
		return o.Apply(ctx, cred, ch)
	}
	return a, err
}
