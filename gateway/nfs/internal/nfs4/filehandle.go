package nfs4

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"path"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

// filehandle is the current or saved file of a COMPOUND: an object of an export, a pseudo
// directory, or neither.
type filehandle struct {
	export.Object
	pseudo  *pseudoDir
	stateID proto.StateID // the last one that an operation on the file has returned
}

func (f *filehandle) valid() bool { return f.Export != nil || f.pseudo != nil }

func (c *compound) appendHandle(dst []byte, f *filehandle) []byte {
	if f.pseudo != nil {
		return c.exports.Seal(dst, export.KindPseudo, binary.BigEndian.AppendUint64(nil, f.pseudo.id))
	}
	return f.AppendHandle(dst, f.Ino)
}

func (c *compound) writeHandle(f *filehandle) {
	var buf [export.MaxHandle]byte
	c.res.Opaque(c.appendHandle(buf[:0], f))
}

// attrOf returns the attributes of a file or of a pseudo directory.
func (c *compound) attrOf(ctx context.Context, f *filehandle) (cfs.Attr, nfsstat.Status) {
	if f.pseudo != nil {
		return f.pseudo.attr(c.pseudo.builtNS), nfsstat.OK
	}
	a, err := f.FS.GetAttr(ctx, f.Ino)
	return a, c.status(err)
}

// dirAttr is like attrOf, but requires a directory.
func (c *compound) dirAttr(ctx context.Context, f *filehandle) (cfs.Attr, nfsstat.Status) {
	a, st := c.attrOf(ctx, f)
	switch {
	case st != nfsstat.OK || a.IsDir():
		return a, st
	case a.Mode&cfs.ModeType == cfs.ModeSymlink:
		return a, nfsstat.ErrSymlink
	}
	return a, nfsstat.ErrNotDir
}

// regularAttr returns the attributes of the current file, which must be a regular one.
func (c *compound) regularAttr(ctx context.Context) (cfs.Attr, nfsstat.Status) {
	a, st := c.attrOf(ctx, &c.current)
	return a, cmp.Or(st, checkRegular(&a))
}

func checkRegular(a *cfs.Attr) nfsstat.Status {
	switch a.Mode & cfs.ModeType {
	case cfs.ModeRegular:
		return nfsstat.OK
	case cfs.ModeDir:
		return nfsstat.ErrIsDir
	case cfs.ModeSymlink:
		return nfsstat.ErrSymlink
	}
	return nfsstat.ErrWrongType
}

// readName decodes a directory entry's name, which may hold any bytes but a slash and NUL.
func (c *compound) readName() (string, nfsstat.Status) {
	b := c.args.Opaque(rpc.MaxRecord)
	if len(b) > cfs.MaxName {
		return "", nfsstat.ErrNameTooLong
	}
	switch name := string(b); {
	case name == "":
		return "", cmp.Or(c.decoded(), nfsstat.ErrInval)
	case name == "." || name == ".." || strings.ContainsAny(name, "/\x00"):
		return "", nfsstat.ErrBadName
	default:
		return name, nfsstat.OK
	}
}

// enter returns the file that the caller sees at a pseudo directory's path.
func (c *compound) enter(ctx context.Context, d *pseudoDir) (filehandle, nfsstat.Status) {
	e, rest := c.exports.Match(d.path, c.call.From)
	switch {
	case e == nil && !d.visible(c.call.From):
		return filehandle{}, nfsstat.ErrNoEnt
	case e == nil:
		return filehandle{pseudo: d}, nfsstat.OK
	case rest == "":
		return c.reach(e, e.FS.Root(), cfs.ModeDir), nfsstat.OK
	}
	a, err := e.FS.Resolve(ctx, e.Cred(c.call.Caller()), rest, 0)
	return c.reach(e, a.Ino, a.Mode), c.status(err)
}

// reach returns the handle of an inode that was found in e. If it is the root of another export
// that admits the caller, that export applies from there on.
func (c *compound) reach(e *export.Export, ino cfs.Ino, mode uint32) filehandle {
	if mode&cfs.ModeType == cfs.ModeDir {
		if nested, err := c.exports.ByRoot(ino, c.call.From); err == nil {
			e = nested
		}
	}
	return filehandle{Object: export.Object{Export: e, Ino: ino}}
}

// child looks up a name in the current directory.
func (c *compound) child(ctx context.Context, name string) (filehandle, nfsstat.Status) {
	if dir := c.current.pseudo; dir != nil {
		if d := c.pseudo.at(path.Join(dir.path, name)); d != nil {
			return c.enter(ctx, d)
		}
		return filehandle{}, nfsstat.ErrNoEnt
	}
	a, err := c.current.FS.Lookup(ctx, c.cred(), c.current.Ino, name)
	if errors.Is(err, cfs.NotDir) {
		_, st := c.dirAttr(ctx, &c.current)
		return filehandle{}, cmp.Or(st, nfsstat.ErrNotDir)
	}
	return c.reach(c.current.Export, a.Ino, a.Mode), c.status(err)
}

// parent returns the directory above the current one.
func (c *compound) parent(ctx context.Context) (filehandle, nfsstat.Status) {
	if _, st := c.dirAttr(ctx, &c.current); st != nfsstat.OK {
		return filehandle{}, st
	}
	d := c.current.pseudo
	if d == nil && c.current.Ino != c.current.FS.Root() {
		return c.child(ctx, "..")
	}
	if d == nil {
		d = c.pseudo.at(c.current.Path)
	}
	if d.parent == nil {
		return filehandle{}, nfsstat.ErrNoEnt
	}
	return c.enter(ctx, d.parent)
}

func (c *compound) putRootFH(ctx context.Context) (st nfsstat.Status) {
	c.current, st = c.enter(ctx, c.pseudo.at("/"))
	return st
}

// putFH does not check that the file exists, so that a client can close a deleted one.
func (c *compound) putFH(context.Context) nfsstat.Status {
	handle := c.args.Opaque(proto.MaxHandle)
	if c.args.Err() != nil {
		return nfsstat.ErrBadXDR
	}
	if id, ok := c.exports.Unseal(export.KindPseudo, handle); ok && len(id) == 8 {
		d := c.pseudo.dirs[binary.BigEndian.Uint64(id)]
		if d == nil || !d.visible(c.call.From) {
			return nfsstat.ErrStale
		}
		c.current = filehandle{pseudo: d}
		return nfsstat.OK
	}
	o, err := c.exports.Resolve(handle, c.call.From)
	c.current = filehandle{Object: o}
	if next := *c.args; err != nil && o.Ino != 0 && releasesState(proto.Op(next.Uint32())) {
		return nfsstat.OK // Without an export, the handle is not valid for other operations.
	}
	return c.status(err)
}

// releasesState reports whether an operation only gives up locks or opens. A client that has lost
// its access to an export may still do that, because they block other clients.
func releasesState(op proto.Op) bool { return op == proto.OpLockU || op == proto.OpClose }

func (c *compound) getFH(context.Context) nfsstat.Status {
	c.writeHandle(&c.current)
	return nfsstat.OK
}

func (c *compound) saveFH(context.Context) nfsstat.Status {
	c.saved = c.current
	return nfsstat.OK
}

func (c *compound) restoreFH(context.Context) nfsstat.Status {
	if c.current = c.saved; !c.saved.valid() {
		return nfsstat.ErrNoFileHandle
	}
	return nfsstat.OK
}

func (c *compound) lookup(ctx context.Context) nfsstat.Status {
	name, st := c.readName()
	if st == nfsstat.OK {
		c.current, st = c.child(ctx, name)
	}
	return st
}

func (c *compound) lookupParent(ctx context.Context) (st nfsstat.Status) {
	c.current, st = c.parent(ctx)
	return st
}

func (c *compound) secInfo(ctx context.Context) nfsstat.Status {
	return c.writeFlavors(c.lookup(ctx))
}

func (c *compound) secInfoNoName(ctx context.Context) nfsstat.Status {
	if ofParent := c.args.Bool(); ofParent {
		return c.writeFlavors(c.lookupParent(ctx))
	}
	return c.writeFlavors(c.decoded())
}

// writeFlavors completes both SECINFO operations, which consume the current file handle.
func (c *compound) writeFlavors(st nfsstat.Status) nfsstat.Status {
	c.current = filehandle{}
	for _, v := range [...]uint32{2, proto.AuthSys, proto.AuthNone} {
		c.res.Uint32(v)
	}
	if st == nfsstat.ErrSymlink {
		return nfsstat.ErrNotDir
	}
	return st
}

func (c *compound) access(ctx context.Context) nfsstat.Status {
	asked := c.args.Uint32()
	if c.minor == 1 {
		asked &= export.FileRights
	}
	a, st := c.attrOf(ctx, &c.current)
	if st = cmp.Or(c.decoded(), st); st != nfsstat.OK {
		return st
	}
	supported, allowed, err := export.Access(&a, asked, func(want uint32) error { return c.checkAccess(ctx, want) })
	c.res.Uint32(supported)
	c.res.Uint32(allowed)
	return c.status(err)
}

// checkAccess checks the caller's permissions on the current file.
func (c *compound) checkAccess(ctx context.Context, want uint32) error {
	switch {
	case c.current.pseudo == nil:
		return c.current.FS.Access(ctx, c.cred(), c.current.Ino, want)
	case want&perm.Write != 0:
		return cfs.ReadOnly
	}
	return nil
}

// permitted is like checkAccess, but returns a status.
func (c *compound) permitted(ctx context.Context, want uint32) nfsstat.Status {
	return c.status(c.checkAccess(ctx, want))
}

// fileIO returns the file system through which the caller may read or write the current file with
// a stateid.
func (c *compound) fileIO(ctx context.Context, id proto.StateID, want proto.Share) (*vfs.FS, nfsstat.Status) {
	if c.current.pseudo != nil {
		return nil, nfsstat.ErrIsDir
	}
	granted, st := c.table.CheckIO(c.client, c.current.Ino, id, want)
	if granted {
		return c.current.FS.Preauthorized(), nfsstat.OK
	}
	_, typeStatus := c.regularAttr(ctx)
	return c.current.FS, cmp.Or(typeStatus, st)
}
