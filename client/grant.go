package client

import (
	"cmp"
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/scope"
	"github.com/claudefs/claudefs/perm"
)

// followGrant keeps the stand-in directories of a confined client current.
func (c *Client) followGrant() {
	next := c.maps.OnUpdate
	c.maps.OnUpdate = func(old, now *cfs.Map) {
		next(old, now)
		if now.Confinement != nil && old.Confinement != nil && !slices.Equal(old.Confinement.ReadOnly, now.Confinement.ReadOnly) {
			c.readOnlySince.Store(now.Volumes.Version)
		}
		was, is := old.Confinement, now.Confinement
		if is == nil || was != nil && slices.Equal(was.Grant.Volumes, is.Grant.Volumes) && slices.Equal(was.Ancestors, is.Ancestors) {
			return
		}
		if c.standIns.Store(scope.NewTree(&is.Grant, is.Ancestors...)); old.Confinement != nil {
			c.leases.Invalidate()
			c.wg.Go(func() { c.frontEnd.invalidate(Observer.ForgetAll) })
		}
	}
}

// refusesChanges reports whether the site or the client's grant makes an inode read-only. The
// client must then buffer no change to it.
func (n *inode) refusesChanges(ctx context.Context) bool {
	if m := n.c.maps.Current(); m.Settings.ReadOnly || m.Confinement == nil {
		return m.Settings.ReadOnly
	}
	if !n.grantRefuses() {
		return false
	}
	_, err := n.volume(ctx) // Its directory may have become a writable volume.
	return err != nil || n.grantRefuses()
}

func (n *inode) grantRefuses() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.grantRefusesLocked()
}

func (n *inode) grantRefusesLocked() bool {
	c := n.c.maps.Current().Confinement
	if c == nil {
		return false
	}
	v, current := n.volumeLocked(n.c.readOnlySince.Load())
	_, found := slices.BinarySearch(c.ReadOnly, v)
	// A committed file may remember a volume that has since been dissolved, and is not listed.
	return found || !current && n.attr.IsRegular() && n.attr.Gen != 0
}

// confined reports whether the client has a grant. An inode that has left the grant then looks
// like a deleted one.
func (c *core) confined() bool { return c.maps.Current().Confinement != nil }

// mayGivePrivilege reports whether a confined client's OpSetAttr may leave an inode privileged. It
// must not be deferred then, so that its caller learns whether the grant allows it.
func (c *Client) mayGivePrivilege(op *cfs.Op) bool {
	if op.Mask&(cfs.SetMode|cfs.SetUID|cfs.SetGID) == 0 || !c.confined() {
		return false
	}
	a, known := c.local.attr(op.Ino)
	if op.Mask&cfs.SetMode != 0 {
		a.Mode = a.Mode&cfs.ModeType | op.Attr.Mode&cfs.ModePerm
	}
	if op.Mask&cfs.SetUID != 0 {
		a.UID = op.Attr.UID
	}
	if op.Mask&cfs.SetGID != 0 {
		a.GID = op.Attr.GID
	}
	return !known || perm.IsPrivileged(&a)
}

// pace counts operations against the rate limit. Only the applications' calls wait for it, so that
// the client returns its leases promptly.
func (c *core) pace(ctx context.Context, ops float64) error {
	if ctx == c.ctx {
		c.sessions.Ops.Charge(ops)
		return nil
	}
	return c.sessions.Ops.Wait(ctx, ops)
}

// paceWrite counts a write against the rate limits. Data that the application has already stored
// does not wait.
func (c *core) paceWrite(ctx context.Context, size int, from Origin) error {
	if from.Deferred {
		c.sessions.Bytes.Charge(float64(size))
		return nil
	}
	return cmp.Or(c.pace(ctx, 0), c.sessions.Bytes.Wait(ctx, float64(size)))
}
