package nfsstat

import (
	"cmp"
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
)

// byKind translates the kinds of errors. All others are ErrIO.
var byKind = map[cfs.Kind]Status{
	cfs.NotFound: ErrNoEnt, cfs.Exists: ErrExist, cfs.NotDir: ErrNotDir, cfs.IsDir: ErrIsDir,
	cfs.NotEmpty: ErrNotEmpty, cfs.Invalid: ErrInval, cfs.Range: ErrInval, cfs.Loop: ErrInval,
	cfs.Permission: ErrPerm, cfs.Access: ErrAccess, cfs.Denied: ErrAccess, cfs.Busy: ErrAccess,
	cfs.NameTooLong: ErrNameTooLong, cfs.TooManyLinks: ErrMLink, cfs.TooLarge: ErrFBig,
	cfs.NoSpace: ErrNoSpc, cfs.InlineFull: ErrNoSpc, cfs.TooManyLocks: ErrNoSpc, cfs.QuotaExceeded: ErrDQuot,
	cfs.Unsupported: ErrNotSupp, cfs.CrossDevice: ErrXDev, cfs.ReadOnly: ErrROFS,

	// No procedure of NFSv3 causes these.
	cfs.Deadlock: ErrDeadlock, cfs.NoAttr: ErrNoXattr, cfs.TooBig: ErrXattr2Big,

	// The client should outlast a failover or a restart. If writes were lost, the verifier says so.
	cfs.Unavailable: ErrDelay, cfs.NotLeader: ErrDelay, cfs.Timeout: ErrDelay,
	cfs.Overloaded: ErrDelay, cfs.Canceled: ErrDelay, cfs.Closed: ErrDelay, cfs.Expired: ErrDelay,
	cfs.NoSession: ErrDelay, cfs.NoLease: ErrDelay, cfs.Conflict: ErrDelay, cfs.Superseded: ErrDelay,
}

// Of returns the status for an error, which may be nil or a Status.
func Of(err error) Status {
	if err == nil {
		return OK
	}
	if st, ok := errors.AsType[Status](err); ok {
		return st
	}
	switch {
	case errors.Is(err, cfs.Stale), errors.Is(err, export.ErrNotExported):
		return ErrStale
	case errors.Is(err, export.ErrBadHandle):
		return ErrBadHandle
	case errors.Is(err, export.ErrNotAdmitted):
		return ErrAccess
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), errors.Is(err, rpc.ErrBusy):
		return ErrDelay
	}
	return cmp.Or(byKind[cfs.KindOf(err)], ErrIO)
}
