package main

import (
	"context"

	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// holdState is the outcome of a check for the hold that "cfs server recover" puts on reclaim. It is
// empty if there was no hold.
type holdState string

const (
	holdKept     holdState = "held"
	holdReleased holdState = "released"
)

func (h holdState) text() string {
	if h == holdReleased {
		return "released: servers delete unreferenced shards again"
	}
	return `still held since the recovery: resolve the faults, or accept the loss with "cfs admin fsck --release-reclaim"`
}

// surplus reports whether a fault is a shard that only takes space.
func (k faultKind) surplus() bool { return k == faultDebris || k == faultStray }

// safeToReclaim reports whether everything was checked and every stripe can be read. Otherwise a
// shard that looks unreferenced may be the last copy of some data.
func (d *fsckDoc) safeToReclaim() bool {
	for _, f := range d.Faults {
		if !f.Kind.surplus() && f.Kind != faultMissing && f.Kind != faultUnrepaired {
			return false
		}
	}
	return d.Complete
}

// releaseHold releases the hold on reclaim if the check allows it or force is set.
func (c *conn) releaseHold(ctx context.Context, doc *fsckDoc, force bool) (holdState, error) {
	if !force && !doc.safeToReclaim() {
		return holdKept, nil
	}
	_, err := c.admin(ctx, &wirepb.Admin{Verb: uint32(wire.VerbReclaimRelease)})
	return holdReleased, err
}
