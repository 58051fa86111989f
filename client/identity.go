package client

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

// Enrolment is an alias of [identity.Enrolment].
type Enrolment = identity.Enrolment

// Secured calls [identity.TLSWithClock].
func Secured(store *pki.Store, now func() time.Time) *wire.TLS {
	return identity.TLSWithClock(store, now)
}

// Identify calls [identity.Ensure].
func Identify(ctx context.Context, e Enrolment) error { return identity.Ensure(ctx, e) }

// Enrol calls [identity.Enrol].
func Enrol(ctx context.Context, e Enrolment) error { return identity.Enrol(ctx, e) }

// KeepRenewed calls [identity.KeepRenewed].
func KeepRenewed(ctx context.Context, e Enrolment, servers func() []string) {
	identity.KeepRenewed(ctx, e, servers)
}
