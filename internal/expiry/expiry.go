// Package expiry marks the contexts of calls that a gateway makes for its own clients. Such a
// client may give up, repeat its request at another gateway, and go on to make newer changes. So a
// change must enter the log soon, or never.
//
//	ctx = expiry.Enforce(ctx)
//	ctx, cancel := context.WithDeadline(ctx, lastByte.Add(expiry.Timeout))
//	defer cancel()
//	err := c.Unlink(ctx, cred, dir, name) // cfs.Expired: it has not taken effect, and never will
//
// Package client reads the marks, and the leader enforces the deadline. Unlocks, the return of
// leases and acknowledged writes do not run under their caller's context, so they never expire.
package expiry

import (
	"context"
	"time"
)

// Timeout is how long a change may take to enter the log.
const Timeout = 15 * time.Second

type (
	enforceKey struct{}
	settleKey  struct{}
	stableKey  struct{}
)

// Enforce returns a context whose changes expire.
func Enforce(ctx context.Context) context.Context { return context.WithValue(ctx, enforceKey{}, true) }

// IsEnforced reports whether the changes of a context expire.
func IsEnforced(ctx context.Context) bool { return ctx.Value(enforceKey{}) != nil }

// Deadline returns when a change that starts now expires: at the deadline of ctx, and after Timeout
// at the latest. It returns the zero time if the change never expires.
func Deadline(ctx context.Context) time.Time {
	if !IsEnforced(ctx) {
		return time.Time{}
	}
	latest := time.Now().Add(Timeout)
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(latest) {
		return deadline
	}
	return latest
}

// Settle returns a context for a call that needs its outcome. If ctx ends while a command is in
// flight, the call withdraws the command and waits, until wait ends, to learn whether it had taken
// effect. Otherwise the call would return at once, with an unknown outcome.
func Settle(ctx, wait context.Context) context.Context {
	return context.WithValue(ctx, settleKey{}, wait)
}

// Settlement returns the second argument of Settle, or nil.
func Settlement(ctx context.Context) context.Context {
	wait, _ := ctx.Value(settleKey{}).(context.Context)
	return wait
}

// Stable returns a context for a write that is acknowledged only after its commit. The write then
// waits for that commit, and so can expire.
func Stable(ctx context.Context) context.Context { return context.WithValue(ctx, stableKey{}, true) }

// IsStable reports whether ctx comes from Stable.
func IsStable(ctx context.Context) bool { return ctx.Value(stableKey{}) != nil }
