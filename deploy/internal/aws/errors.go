package aws

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/smithy-go"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
)

const (
	// consistencyWindow is how long a change may take to reach all of an API's servers.
	consistencyWindow = 5 * time.Minute
	// The pauses between attempts double from firstPause up to maxPause.
	firstPause = 250 * time.Millisecond
	maxPause   = 10 * time.Second
)

// errPending is the result of an attempt that found a change still in progress.
var errPending = errors.New("AWS has not completed the change in time")

// code returns the error code of an API's response, or "".
func code(err error) string {
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		return api.ErrorCode()
	}
	return ""
}

// ignore returns nil if err has one of the codes, and otherwise err.
func ignore(err error, codes ...string) error {
	if slices.Contains(codes, code(err)) {
		return nil
	}
	return err
}

// missing reports whether a request named a resource that does not exist, or not yet.
func missing(err error) bool {
	c := code(err)
	return strings.HasSuffix(c, ".NotFound") || c == "NoSuchEntity" || c == "NoSuchBucket" || c == "ResourceNotFoundException"
}

// lacksCapacity reports whether a launch may succeed in another zone.
func lacksCapacity(err error) bool {
	return slices.Contains([]string{
		"InsufficientInstanceCapacity", "InsufficientCapacity", "UnfulfillableCapacity", "SpotMaxPriceTooLow",
		"Unsupported", "InsufficientFreeAddressesInSubnet",
	}, code(err))
}

// wrap returns a short, classified error for a failed request, or nil.
func wrap(op string, err error) error {
	kind := cfs.IO
	_, exhausted := errors.AsType[*retry.MaxAttemptsError](err)
	switch c := code(err); {
	case err == nil:
		return nil
	case errors.Is(err, context.Canceled):
		return cfs.E(op, cfs.Canceled, context.Canceled)
	case exhausted || errors.Is(err, errPending) || errors.Is(err, context.DeadlineExceeded):
		kind = cfs.Unavailable
	case c == "UnauthorizedOperation" || c == "AuthFailure" || c == "InvalidClientTokenId" || strings.HasPrefix(c, "AccessDenied"):
		kind = cfs.Denied
	case missing(err):
		kind = cfs.NotFound
	case c == "":
		kind = cfs.KindOf(err)
	}
	call, isCall := errors.AsType[*smithy.OperationError](err)
	if api, ok := errors.AsType[smithy.APIError](err); ok && isCall {
		err = fmt.Errorf("%s %s: %s: %s", call.Service(), call.Operation(), printable.Escape(api.ErrorCode()), printable.Escape(api.ErrorMessage()))
	}
	return cfs.E(op, kind, err)
}

// repeat calls attempt while it returns errPending or an error that transient accepts, until the
// pauses add up to limit.
func (p *Provider) repeat(ctx context.Context, limit time.Duration, transient func(error) bool, attempt func() error) error {
	for pause := firstPause; ; pause = min(2*pause, maxPause) {
		err := attempt()
		if err == nil || limit <= 0 || !errors.Is(err, errPending) && (transient == nil || !transient(err)) {
			return err
		}
		if err := p.sleep(ctx, pause); err != nil {
			return err
		}
		limit -= pause
	}
}

// onceVisible repeats a request that names a new resource until AWS knows that resource.
func (p *Provider) onceVisible(ctx context.Context, attempt func() error) error {
	return p.repeat(ctx, consistencyWindow, missing, attempt)
}

// delete repeats a deletion while the resource is in use. A missing resource is no error.
func (p *Provider) delete(ctx context.Context, attempt func() error) error {
	inUse := func(err error) bool { return code(err) == "DependencyViolation" || code(err) == "DeleteConflict" }
	if err := p.repeat(ctx, consistencyWindow, inUse, attempt); !missing(err) {
		return err
	}
	return nil
}

// errorOf drops the output of a request.
func errorOf[T any](_ T, err error) error { return err }

// pager is a paginator of the SDK.
type pager[Page, Options any] interface {
	HasMorePages() bool
	NextPage(context.Context, ...func(*Options)) (Page, error)
}

// collect returns the items of all pages.
func collect[Page, Options, Item any](ctx context.Context, pages pager[Page, Options], items func(Page) []Item) ([]Item, error) {
	var all []Item
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, items(page)...)
	}
	return all, nil
}
