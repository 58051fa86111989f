package keyspace

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/cfs"
)

// S3Error returns the response for an error, which must not be nil. An error that has no meaning
// for S3 clients becomes InternalError, and the caller should log it.
func S3Error(err error) s3err.S3Error {
	if known, ok := errors.AsType[s3err.S3Error](err); ok {
		return known
	}
	kind := cfs.KindOf(err)
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		kind = cfs.Canceled
	}
	switch kind {
	case cfs.NotFound, cfs.Stale:
		return s3err.GetAPIError(s3err.ErrNoSuchKey)
	case cfs.Access, cfs.Permission, cfs.ReadOnly:
		return s3err.GetAPIError(s3err.ErrAccessDenied)
	case cfs.NotDir:
		return s3err.GetAPIError(s3err.ErrObjectParentIsFile)
	case cfs.IsDir:
		return s3err.GetAPIError(s3err.ErrExistingObjectIsDirectory)
	case cfs.NameTooLong:
		return s3err.GetAPIError(s3err.ErrKeyTooLong)
	case cfs.NoSpace:
		return s3err.GetAPIError(s3err.ErrNoSpaceLeftOnDevice)
	case cfs.QuotaExceeded:
		return s3err.GetAPIError(s3err.ErrQuotaExceeded)
	case cfs.TooLarge:
		return s3err.GetAPIError(s3err.ErrEntityTooLarge)
	case cfs.Overloaded, cfs.Busy:
		return s3err.GetAPIError(s3err.ErrSlowDown)
	case cfs.Unavailable, cfs.NotLeader, cfs.NoSession, cfs.Timeout, cfs.Canceled, cfs.Closed, cfs.Expired:
		return s3err.APIError{
			Code: "ServiceUnavailable", HTTPStatusCode: http.StatusServiceUnavailable,
			Description: "The gateway cannot reach the cluster or is shutting down. Try again.",
		}
	}
	return s3err.GetAPIError(s3err.ErrInternalError)
}

// IsMissing reports whether err means that a name or an inode does not exist.
func IsMissing(err error) bool {
	kind := cfs.KindOf(err)
	return kind == cfs.NotFound || kind == cfs.Stale
}

// BadRequest returns an S3 error with status 400.
func BadRequest(code, format string, args ...any) s3err.APIError {
	return s3err.APIError{Code: code, Description: fmt.Sprintf(format, args...), HTTPStatusCode: http.StatusBadRequest}
}
