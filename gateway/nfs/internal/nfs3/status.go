package nfs3

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
)

// status is an nfsstat3. A procedure may return one as its error.
type status uint32

const (
	statusOK       status = 0
	errPerm        status = 1
	errNoEnt       status = 2
	errIO          status = 5
	errAcces       status = 13
	errExist       status = 17
	errXDev        status = 18
	errNotDir      status = 20
	errIsDir       status = 21
	errInval       status = 22
	errFBig        status = 27
	errNoSpc       status = 28
	errROFS        status = 30
	errMLink       status = 31
	errNameTooLong status = 63
	errNotEmpty    status = 66
	errStale       status = 70
	errBadHandle   status = 10001
	errNotSync     status = 10002
	errNotSupp     status = 10004
	errTooSmall    status = 10005
	errBadType     status = 10007
	errJukebox     status = 10008 // The client tries again later.
)

var statusNames = map[status]string{
	errPerm: "perm", errNoEnt: "noent", errIO: "io", errAcces: "acces", errExist: "exist",
	errXDev: "xdev", errNotDir: "notdir", errIsDir: "isdir", errInval: "inval", errFBig: "fbig",
	errNoSpc: "nospc", errROFS: "rofs", errMLink: "mlink", errNameTooLong: "nametoolong",
	errNotEmpty: "notempty", errStale: "stale", errBadHandle: "badhandle", errNotSync: "not_sync",
	errNotSupp: "notsupp", errTooSmall: "toosmall", errBadType: "badtype", errJukebox: "jukebox",
}

// Error returns the name of the status, as metrics show it.
func (s status) Error() string { return statusNames[s] }

var kindStatus = map[cfs.Kind]status{
	cfs.NotFound: errNoEnt, cfs.Exists: errExist, cfs.NotDir: errNotDir, cfs.IsDir: errIsDir,
	cfs.NotEmpty: errNotEmpty, cfs.Invalid: errInval, cfs.Range: errInval, cfs.Loop: errInval,
	cfs.Permission: errPerm, cfs.Access: errAcces, cfs.Denied: errAcces, cfs.Busy: errAcces,
	cfs.NameTooLong: errNameTooLong, cfs.TooManyLinks: errMLink, cfs.TooLarge: errFBig,
	cfs.NoSpace: errNoSpc, cfs.InlineFull: errNoSpc, cfs.Unsupported: errNotSupp,
	cfs.CrossDevice: errXDev, cfs.ReadOnly: errROFS,

	cfs.Unavailable: errJukebox, cfs.NotLeader: errJukebox, cfs.Timeout: errJukebox,
	cfs.Overloaded: errJukebox, cfs.Canceled: errJukebox, cfs.Closed: errJukebox,
	cfs.NoSession: errJukebox, cfs.NoLease: errJukebox, cfs.Conflict: errJukebox,
}

func statusOf(err error) status {
	if st, ok := errors.AsType[status](err); ok {
		return st
	}
	switch {
	case errors.Is(err, cfs.Stale), errors.Is(err, export.ErrNotExported):
		return errStale
	case errors.Is(err, export.ErrBadHandle):
		return errBadHandle
	case errors.Is(err, export.ErrNotAdmitted):
		return errAcces
	case errors.Is(err, context.Canceled), errors.Is(err, rpc.ErrBusy):
		return errJukebox
	}
	if st, ok := kindStatus[cfs.KindOf(err)]; ok {
		return st
	}
	return errIO
}
