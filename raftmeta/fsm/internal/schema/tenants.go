package schema

import "github.com/claudefs/claudefs/cfs"

// maxGrantEntries leaves room for the volumes that a grant is losing.
const maxGrantEntries = 4 * cfs.MaxGrantVolumes

// optionalGrant ends a record with a grant's ID, unless that is 0.
func (e *Encoder) optionalGrant(id cfs.GrantID) {
	if id != 0 {
		e.u64(uint64(id))
	}
}

func (d *decoder) optionalGrant() (id cfs.GrantID) {
	if len(d.b) > 0 {
		id = cfs.GrantID(d.u64())
		d.bad = d.bad || id == 0
	}
	return id
}

// GrantKey returns the key of a grant.
func GrantKey(id cfs.GrantID) []byte { return SubKey(PrefixIdentity, IdentityGrant, uint64(id)) }

// EncodeGrant encodes a grant.
func EncodeGrant(g *cfs.Grant) []byte {
	e := newEncoder(128)
	e.u64(uint64(g.ID))
	e.bytes([]byte(g.Name))
	e.u64(g.Generation)
	e.u64(uint64(g.ChangedNS))
	e.u64(g.Limit.Ops)
	e.u64(g.Limit.Bytes)
	for _, v := range g.Volumes {
		e.u32(uint32(v.Volume))
		e.u64(uint64(v.Root))
		e.u8(uint8(v.Mode))
		e.bytes([]byte(v.Path))
	}
	for _, a := range g.Ancestors {
		e.u32(0)
		e.u64(uint64(a.Ino))
		e.u8(uint8(ancestorMode))
		e.bytes([]byte(a.Path))
	}
	if g.Unprivileged {
		e.u32(0)
		e.u64(0)
		e.u8(uint8(unprivilegedMode))
		e.bytes(nil)
	}
	return e.b
}

// DecodeGrant decodes a grant.
func DecodeGrant(b []byte) (*cfs.Grant, bool) {
	d := newDecoder(b)
	g := &cfs.Grant{
		ID: cfs.GrantID(d.u64()), Name: string(d.bytes()), Generation: d.u64(), ChangedNS: int64(d.u64()),
		Limit: cfs.RateLimit{Ops: d.u64(), Bytes: d.u64()},
	}
	for len(d.b) > 0 && !d.bad {
		v := cfs.GrantVolume{Volume: cfs.VolumeID(d.u32()), Root: cfs.Ino(d.u64()), Mode: cfs.GrantMode(d.u8()), Path: string(d.bytes())}
		if v == (cfs.GrantVolume{Mode: unprivilegedMode}) && len(d.b) == 0 {
			g.Unprivileged = true
		} else if v.Mode == ancestorMode && v.Volume == 0 {
			g.Ancestors = append(g.Ancestors, cfs.GrantAncestor{Path: v.Path, Ino: v.Root})
		} else {
			g.Volumes, d.bad = append(g.Volumes, v), d.bad || v.Mode > cfs.GrantReadWrite || g.Ancestors != nil
		}
		d.bad = d.bad || len(v.Path) > cfs.MaxGrantPath || len(g.Volumes) > maxGrantEntries || len(g.Ancestors) > maxGrantAncestors
	}
	return g, d.ok() && g.ID != 0 && cfs.ValidName(g.Name)
}

const (
	// ancestorMode marks an entry of a grant's record as one of its Ancestors.
	ancestorMode cfs.GrantMode = 0xff
	// unprivilegedMode marks an otherwise empty last entry that stands for Grant.Unprivileged.
	unprivilegedMode cfs.GrantMode = 0xfe
	// maxGrantAncestors has room for those of the paths that a grant is about to lose.
	maxGrantAncestors = 2 * cfs.MaxGrantAncestors
)

// AncestorKey returns the key of a row that marks a directory as the ancestor of a grant, now or
// earlier.
func AncestorKey(dir cfs.Ino) []byte { return SubKey(PrefixIdentity, identityAncestor, uint64(dir)) }

// LimitKey returns the key of a client's rate limit.
func LimitKey(key string) []byte { return append([]byte{PrefixIdentity, identityLimit}, key...) }

// EncodeLimit encodes a rate limit.
func EncodeLimit(l cfs.RateLimit) []byte {
	e := newEncoder(16)
	e.u64(l.Ops)
	e.u64(l.Bytes)
	return e.b
}

// DecodeLimit decodes a rate limit.
func DecodeLimit(b []byte) (cfs.RateLimit, bool) {
	d := newDecoder(b)
	l := cfs.RateLimit{Ops: d.u64(), Bytes: d.u64()}
	return l, d.ok()
}

// AllCounted is the value under CountedKey once all inodes are counted.
const AllCounted = ^uint64(0)

// CountedKey returns the key of the inode number below which a volume's inodes are counted by
// owner. It is also the prefix of the volume's owners.
func CountedKey(v cfs.VolumeID) []byte { return Key(PrefixOwner, uint64(v)) }

// OwnerQueueKey returns the key of a volume whose owners await counting or deletion.
func OwnerQueueKey(v cfs.VolumeID) []byte { return Key(PrefixOwnerQueue, uint64(v)) }

// OwnerKey returns the key of the owner at a cfs.OwnerQuota.Position.
func OwnerKey(v cfs.VolumeID, position uint64) []byte { return key2(PrefixOwner, uint64(v), position) }

// EncodeOwner encodes the usage and the quota of an owner.
func EncodeOwner(o cfs.OwnerQuota) []byte {
	e := newEncoder(37)
	e.u8(uint8(o.Kind))
	e.u32(o.ID)
	e.u64(o.Quota.Bytes)
	e.u64(o.Quota.Inodes)
	e.u64(o.Bytes)
	e.u64(o.Inodes)
	return e.b
}

// DecodeOwner decodes the usage and the quota of an owner.
func DecodeOwner(b []byte) (cfs.OwnerQuota, bool) {
	d := newDecoder(b)
	o := cfs.OwnerQuota{Kind: cfs.OwnerKind(d.u8()), ID: d.u32(), Quota: cfs.Quota{Bytes: d.u64(), Inodes: d.u64()}, Bytes: d.u64(), Inodes: d.u64()}
	return o, d.ok() && (o.Kind == cfs.OwnerUser || o.Kind == cfs.OwnerGroup)
}

func validOwner(k, v []byte) bool {
	o, ok := DecodeOwner(v)
	return len(k) == 9 && succeeded(DecodeID(v)) || len(k) == 17 && ok && o.Position() == Uint64(k[9:])
}
