package wire

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// TicketToPB returns a copy of a ticket, or nil for the zero ticket.
func TicketToPB(t cfs.Ticket) []byte {
	if t == (cfs.Ticket{}) {
		return nil
	}
	return append([]byte(nil), t[:]...)
}

// RateLimitToPB returns nil if there is no limit.
func RateLimitToPB(l cfs.RateLimit) *wirepb.RateLimit {
	if l == (cfs.RateLimit{}) {
		return nil
	}
	return &wirepb.RateLimit{Ops: l.Ops, Bytes: l.Bytes}
}

// RateLimitFromPB accepts nil.
func RateLimitFromPB(m *wirepb.RateLimit) cfs.RateLimit {
	return cfs.RateLimit{Ops: m.GetOps(), Bytes: m.GetBytes()}
}

// GrantToPB encodes a grant.
func GrantToPB(g cfs.Grant) *wirepb.Grant {
	return &wirepb.Grant{
		Id: uint64(g.ID), Name: nameToPB(g.Name), Generation: g.Generation, ChangedNs: g.ChangedNS, Limit: RateLimitToPB(g.Limit),
		Unprivileged: g.Unprivileged,
		Volumes: list(g.Volumes, func(v cfs.GrantVolume) *wirepb.GrantVolume {
			return &wirepb.GrantVolume{Volume: uint32(v.Volume), Root: uint64(v.Root), Path: nameToPB(v.Path), Mode: uint32(v.Mode)}
		}),
		Ancestors: list(g.Ancestors, func(a cfs.GrantAncestor) *wirepb.GrantAncestor {
			return &wirepb.GrantAncestor{Path: nameToPB(a.Path), Ino: uint64(a.Ino)}
		}),
	}
}

// GrantFromPB decodes a grant.
func GrantFromPB(m *wirepb.Grant) (cfs.Grant, error) {
	r := refusal{op: "decode grant"}
	g := r.grant(m)
	return g, r.err
}

func (r *refusal) grant(m *wirepb.Grant) cfs.Grant {
	return cfs.Grant{
		ID: cfs.GrantID(m.GetId()), Name: r.label("name", m.GetName()), Generation: m.GetGeneration(), ChangedNS: m.GetChangedNs(),
		Limit: RateLimitFromPB(m.GetLimit()), Unprivileged: m.GetUnprivileged(),
		Ancestors: list(m.GetAncestors(), func(a *wirepb.GrantAncestor) cfs.GrantAncestor {
			return cfs.GrantAncestor{Path: string(a.GetPath()), Ino: cfs.Ino(a.GetIno())}
		}),
		Volumes: list(m.GetVolumes(), func(v *wirepb.GrantVolume) cfs.GrantVolume {
			r.check(len(v.GetPath()) <= cfs.MaxGrantPath, "path of %d bytes exceeds the limit of %d", len(v.GetPath()), cfs.MaxGrantPath)
			return cfs.GrantVolume{
				Volume: cfs.VolumeID(v.GetVolume()), Root: cfs.Ino(v.GetRoot()), Path: string(v.GetPath()), Mode: cfs.GrantMode(r.narrow8("mode", v.GetMode())),
			}
		}),
	}
}

func confinementToPB(c *cfs.Confinement) *wirepb.Confinement {
	if c == nil {
		return nil
	}
	return &wirepb.Confinement{
		Grant: GrantToPB(c.Grant), ReadOnly: list(c.ReadOnly, func(v cfs.VolumeID) uint32 { return uint32(v) }),
		Ancestors: list(c.Ancestors, func(p cfs.AncestorPermissions) *wirepb.AncestorPermissions {
			return &wirepb.AncestorPermissions{Path: nameToPB(p.Path), Mode: p.Mode, Uid: p.UID, Gid: p.GID, Acl: nameToPB(p.ACL)}
		}),
	}
}

func (r *refusal) confinement(m *wirepb.Confinement) *cfs.Confinement {
	if m == nil {
		return nil
	}
	return &cfs.Confinement{
		Grant: r.grant(m.Grant), ReadOnly: list(m.ReadOnly, func(v uint32) cfs.VolumeID { return cfs.VolumeID(v) }),
		Ancestors: list(m.Ancestors, func(p *wirepb.AncestorPermissions) cfs.AncestorPermissions {
			return cfs.AncestorPermissions{Path: string(p.GetPath()), Mode: p.GetMode(), UID: p.GetUid(), GID: p.GetGid(), ACL: string(p.GetAcl())}
		}),
	}
}

func clientLimitToPB(l cfs.ClientLimit) *wirepb.ClientLimit {
	return &wirepb.ClientLimit{Key: nameToPB(l.Key), Limit: RateLimitToPB(l.Limit)}
}

func (r *refusal) clientLimit(m *wirepb.ClientLimit) cfs.ClientLimit {
	return cfs.ClientLimit{Key: r.label("key", m.GetKey()), Limit: RateLimitFromPB(m.GetLimit())}
}

func ownerQuotaToPB(o cfs.OwnerQuota) *wirepb.OwnerQuota {
	return &wirepb.OwnerQuota{Kind: uint32(o.Kind), Id: o.ID, Quota: quotaToPB(o.Quota), Bytes: o.Bytes, Inodes: o.Inodes}
}

func (r *refusal) ownerQuota(m *wirepb.OwnerQuota) cfs.OwnerQuota {
	return cfs.OwnerQuota{
		Kind: cfs.OwnerKind(r.narrow8("owner kind", m.GetKind())), ID: m.GetId(), Quota: quotaFromPB(m.GetQuota()), Bytes: m.GetBytes(), Inodes: m.GetInodes(),
	}
}
