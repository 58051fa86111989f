package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/mgmt/internal/auth"
)

// Code classifies an error for programs.
type Code string

// The error codes.
const (
	CodeInvalid         Code = "invalid"
	CodeUnauthenticated Code = "unauthenticated"
	CodeForbidden       Code = "forbidden"
	CodeNotFound        Code = "not_found"
	CodeMethod          Code = "method_not_allowed"
	CodeConflict        Code = "conflict"
	CodeTooLarge        Code = "too_large"
	CodeRateLimited     Code = "rate_limited"
	CodeInternal        Code = "internal"
	CodeNoSQL           Code = "sql_unavailable"
	CodeNoCluster       Code = "cluster_unavailable"
	CodeNoIndex         Code = "index_unavailable"
	CodeTimeout         Code = "timeout"
)

// codes holds each code's HTTP status, and the error kinds that have the code by default. The first
// kind is that of an error that the API itself raises.
var codes = map[Code]struct {
	status int
	kinds  []cfs.Kind
}{
	CodeInvalid:         {http.StatusBadRequest, []cfs.Kind{cfs.Usage, cfs.Invalid, cfs.NotDir, cfs.IsDir, cfs.NameTooLong, cfs.Range}},
	CodeUnauthenticated: {http.StatusUnauthorized, []cfs.Kind{cfs.Denied}},
	CodeForbidden:       {http.StatusForbidden, []cfs.Kind{cfs.Access}},
	CodeNotFound:        {http.StatusNotFound, []cfs.Kind{cfs.NotFound, cfs.Stale}},
	CodeMethod:          {http.StatusMethodNotAllowed, nil},
	CodeConflict: {http.StatusConflict, []cfs.Kind{
		cfs.Conflict, cfs.Exists, cfs.NotEmpty, cfs.Busy, cfs.ReadOnly, cfs.NoSpace, cfs.QuotaExceeded, cfs.Permission, cfs.Unsupported,
		cfs.TooManyLinks, cfs.CrossDevice, cfs.WrongCluster,
	}},
	CodeTooLarge:    {http.StatusRequestEntityTooLarge, []cfs.Kind{cfs.TooLarge, cfs.TooBig}},
	CodeRateLimited: {http.StatusTooManyRequests, []cfs.Kind{cfs.Overloaded}},
	CodeInternal:    {http.StatusInternalServerError, nil},
	CodeNoSQL:       {http.StatusNotImplemented, nil},
	CodeNoCluster:   {http.StatusServiceUnavailable, []cfs.Kind{cfs.Unavailable, cfs.NotLeader, cfs.Closed}},
	CodeNoIndex:     {http.StatusServiceUnavailable, nil},
	CodeTimeout:     {http.StatusGatewayTimeout, []cfs.Kind{cfs.Timeout, cfs.Canceled}},
}

// Error is the body of every response whose status is not 200.
type Error struct {
	Code    Code   `json:"code" enum:"invalid,unauthenticated,forbidden,not_found,method_not_allowed,conflict,too_large,rate_limited,internal,sql_unavailable,cluster_unavailable,index_unavailable,timeout"`
	Kind    string `json:"kind" doc:"The finer error kind of ClaudeFS, such as not_dir."`
	Message string `json:"message" doc:"For people. It may contain file names."`
}

// Error returns the message.
func (e *Error) Error() string { return e.Message }

// Unwrap returns the error's kind.
func (e *Error) Unwrap() error {
	for k := cfs.KindOK + 1; k.Valid(); k++ {
		if k.Name() == e.Kind {
			return k
		}
	}
	return cfs.IO
}

func newError(code Code, format string, args ...any) *Error {
	kind := cfs.Invalid
	if kinds := codes[code].kinds; kinds != nil {
		kind = kinds[0]
	}
	return withCode(code, cfs.Errorf("", kind, format, args...))
}

// withCode gives an error another code than that of its kind.
func withCode(code Code, err error) *Error {
	return &Error{Code: code, Kind: cfs.KindOf(err).Name(), Message: err.Error()}
}

// classify returns the document for an error.
func classify(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return withCode(CodeTimeout, err)
	}
	for code, c := range codes {
		for _, kind := range c.kinds {
			if kind == cfs.KindOf(err) {
				return withCode(code, err)
			}
		}
	}
	return withCode(CodeInternal, err)
}

// setHeaders sets the headers that belong to the error, and returns its status.
func (e *Error) setHeaders(h http.Header) int {
	switch e.Code {
	case CodeUnauthenticated:
		h.Set("WWW-Authenticate", "Bearer")
	case CodeRateLimited:
		h.Set("Retry-After", fmt.Sprint(auth.FailureInterval.Seconds()))
	}
	return codes[e.Code].status
}
