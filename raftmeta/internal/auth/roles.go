package auth

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Package node authorizes each wire operation by role. This file authorizes what only the decoded
// request shows: the kind of a query or command operation.

// mayQuery reports whether a role may send a query. New kinds are for servers and administrators.
func mayQuery(role cfs.Role, kind cfs.QueryKind) bool {
	if role == cfs.RoleStorage || role == cfs.RoleAdmin {
		return true
	}
	switch kind {
	case cfs.QueryStatfs, cfs.QueryMap:
		return true
	case cfs.QueryLookup, cfs.QueryGetAttr, cfs.QueryReadDir, cfs.QueryReadlink, cfs.QueryGetXattr,
		cfs.QueryListXattr, cfs.QueryExtents, cfs.QueryLock, cfs.QueryLookupFold, cfs.QuerySnapshots, cfs.QueryInodes, cfs.QueryLeaseRange, cfs.QueryRetain,
		cfs.QueryOwnerQuotas:
		return role.IsClient()
	case cfs.QueryService:
		return role == cfs.RoleGateway
	case cfs.QueryUsage, cfs.QueryConsumers:
		return role == cfs.RoleMonitor
	}
	return false
}

// CheckRole returns a permission error unless the peer's role is allowed or the cluster has no
// certificates.
func CheckRole(m *cfs.Map, p *wire.Peer, what string, allowed func(cfs.Role) bool) error {
	if p == nil || p.Role == cfs.RoleNone || allowed(p.Role) || m.TLSOff {
		return nil
	}
	return cfs.Errorf(what, cfs.Denied, "not permitted for a certificate with role %s", p.Role)
}

// CheckOps checks the peer's role against each operation of a command.
func CheckOps(m *cfs.Map, p *wire.Peer, c *cfs.Command) error {
	for i := range c.Ops {
		kind := c.Ops[i].Kind
		if err := CheckRole(m, p, kind.String(), func(r cfs.Role) bool { return ops.MayPropose(r, kind) }); err != nil {
			return err
		}
	}
	return nil
}

// CheckQuery checks the peer's role against the kind of a query.
func CheckQuery(m *cfs.Map, p *wire.Peer, kind cfs.QueryKind) error {
	return CheckRole(m, p, kind.String(), func(r cfs.Role) bool { return mayQuery(r, kind) })
}

// CheckKeyAction checks the peer's role against an action of wire.OpKeys.
func CheckKeyAction(m *cfs.Map, p *wire.Peer, action wirepb.Keys_Action) error {
	return CheckRole(m, p, "keys", func(role cfs.Role) bool {
		switch action {
		case wirepb.Keys_STATUS:
			return true
		case wirepb.Keys_ACCESS:
			return role == cfs.RoleStorage
		case wirepb.Keys_GROUPS:
			return role != cfs.RoleMonitor
		}
		return role == cfs.RoleAdmin || role == cfs.RoleStorage
	})
}
