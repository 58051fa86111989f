package schema

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
)

// Sizes in bytes.
const (
	TokenHashBytes = sha256.Size
	maxTokenID     = 64
	maxCABytes     = 16 << 10 // for the certificate, and for the key
)

// The rows of PrefixIdentity, by their second byte.
const (
	identityCA        = 'a'
	IdentityDataKey   = 'd'
	IdentityEnrolled  = 'e'
	IdentityGrant     = 'g'
	identityAccessKey = 'k'
	identityLimit     = 'l'
	IdentityRevoked   = 'r'
	IdentityToken     = 't'
	IdentityUnlisted  = 'u'

	identityFleet        = 'f'
	identityAncestor     = 'p'
	identityFormerVolume = 'v'
)

// CAKey returns the key of the cluster's CA.
func CAKey() []byte { return []byte{PrefixIdentity, identityCA} }

// EncodeCA encodes the cluster's CA.
func EncodeCA(c *cfs.CA) []byte {
	e := newEncoder(9 + len(c.Cert) + len(c.Key))
	e.bool(c.Off)
	e.bytes(c.Cert)
	e.bytes(c.Key)
	return e.b
}

// DecodeCA decodes the cluster's CA.
func DecodeCA(b []byte) (*cfs.CA, bool) {
	d := newDecoder(b)
	c := &cfs.CA{Off: d.bool(), Cert: d.bytes(), Key: d.bytes()}
	return c, d.ok() && ValidCA(c)
}

// ValidCA reports whether the cluster's CA is well formed.
func ValidCA(c *cfs.CA) bool {
	if c.Off {
		return len(c.Cert) == 0 && len(c.Key) == 0
	}
	return len(c.Cert) > 0 && len(c.Cert) <= maxCABytes && len(c.Key) > 0 && len(c.Key) <= maxCABytes
}

// TokenKey returns the key of a token.
func TokenKey(id string) []byte { return append([]byte{PrefixIdentity, IdentityToken}, id...) }

// EncodeToken encodes a token.
func EncodeToken(k *cfs.Token) []byte {
	e := newEncoder(9 + TokenHashBytes)
	e.u8(uint8(k.Role))
	e.u64(uint64(k.ExpiresNS))
	e.b = append(e.b, k.Hash...)
	if isFleetToken(k) {
		e.u32(k.ExtraUses)
		e.u64(uint64(k.Grant))
		e.bytes([]byte(k.Label))
		e.serviceAndCreator(k.Service, k.Creator)
	}
	return e.b
}

// DecodeToken decodes a token.
func DecodeToken(id string, b []byte) (*cfs.Token, bool) {
	d := newDecoder(b)
	k := &cfs.Token{ID: id, Role: cfs.Role(d.u8()), ExpiresNS: int64(d.u64()), Hash: bytes.Clone(d.take(TokenHashBytes))}
	if len(d.b) > 0 {
		k.ExtraUses, k.Grant, k.Label = d.u32(), cfs.GrantID(d.u64()), string(d.bytes())
		k.Service, k.Creator = d.serviceAndCreator()
		d.bad = d.bad || !isFleetToken(k)
	}
	return k, d.ok() && ValidToken(k)
}

// isFleetToken reports whether a token has a field of cfs.LevelTenants or later.
func isFleetToken(k *cfs.Token) bool {
	return k.ExtraUses != 0 || k.Grant != 0 || k.Label != "" || k.Service != "" || k.Creator != ""
}

// serviceAndCreator ends a record with those fields of a token, without the empty ones at the end.
func (e *Encoder) serviceAndCreator(service, creator string) {
	if service != "" || creator != "" {
		e.bytes([]byte(service))
	}
	if creator != "" {
		e.bytes([]byte(creator))
	}
}

func (d *decoder) serviceAndCreator() (service, creator string) {
	if len(d.b) == 0 {
		return "", ""
	}
	if service = string(d.bytes()); len(d.b) > 0 {
		creator = string(d.bytes())
		d.bad = d.bad || !cfs.ValidKey(creator)
	}
	if service != "" || creator == "" {
		d.bad = d.bad || cfs.CheckServiceName(service) != nil
	}
	return service, creator
}

// ValidToken reports whether a token is well formed.
func ValidToken(k *cfs.Token) bool {
	if k.Service != "" && (k.Role != cfs.RoleGateway || cfs.CheckServiceName(k.Service) != nil) {
		return false
	}
	if k.Creator != "" && !cfs.ValidKey(k.Creator) {
		return false
	}
	return k.ID != "" && len(k.ID) <= maxTokenID && len(k.Hash) == TokenHashBytes && k.Role >= cfs.RoleStorage && k.Role <= cfs.MaxRole
}

// Fleet is a reusable token as it was created. The record outlasts the token's last use.
type Fleet struct {
	cfs.Token
	CreatedNS int64
}

// FleetKey returns the key of a Fleet.
func FleetKey(id string) []byte { return append([]byte{PrefixIdentity, identityFleet}, id...) }

// EncodeFleet encodes a Fleet.
func EncodeFleet(f *Fleet) []byte {
	e := newEncoder(64)
	e.u64(uint64(f.CreatedNS))
	e.bytes(EncodeToken(&f.Token))
	return e.b
}

// DecodeFleet decodes a Fleet.
func DecodeFleet(id string, b []byte) (*Fleet, bool) {
	d := newDecoder(b)
	created := int64(d.u64())
	k, ok := DecodeToken(id, d.bytes())
	return &Fleet{*k, created}, ok && d.ok()
}

// EnrolledKey returns the key of an enrolled key.
func EnrolledKey(key string) []byte { return append([]byte{PrefixIdentity, IdentityEnrolled}, key...) }

// EncodeEnrolled encodes an enrolled key.
func EncodeEnrolled(k *cfs.Enrolled) []byte {
	e := newEncoder(15 + len(k.Name))
	e.u8(uint8(k.Role))
	e.u16(uint16(k.Node))
	e.u64(uint64(k.AtNS))
	e.bytes([]byte(k.Name))
	if k.Token == "" {
		e.optionalGrant(k.Grant)
	} else {
		e.u64(uint64(k.Grant))
		e.bytes([]byte(k.Token))
		e.serviceAndCreator(k.Service, k.Creator)
	}
	return e.b
}

// DecodeEnrolled decodes an enrolled key.
func DecodeEnrolled(key string, b []byte) (*cfs.Enrolled, bool) {
	d := newDecoder(b)
	k := &cfs.Enrolled{Key: key, Role: cfs.Role(d.u8()), Node: cfs.NodeID(d.u16()), AtNS: int64(d.u64()), Name: string(d.bytes())}
	if len(d.b) > 8 {
		k.Grant, k.Token = cfs.GrantID(d.u64()), string(d.bytes())
		k.Service, k.Creator = d.serviceAndCreator()
		d.bad = d.bad || k.Token == "" || len(k.Token) > maxTokenID
	} else {
		k.Grant = d.optionalGrant()
	}
	return k, d.ok() && ValidEnrolled(k)
}

// ValidEnrolled reports whether an enrolled key is well formed.
func ValidEnrolled(k *cfs.Enrolled) bool {
	return cfs.ValidKey(k.Key) && len(k.Name) <= cfs.MaxName && k.Role >= cfs.RoleStorage && k.Role <= cfs.MaxRole && (k.Role == cfs.RoleStorage) == (k.Node != 0)
}

// RevokedKey returns the key of a key's revocation time.
func RevokedKey(key string) []byte { return append([]byte{PrefixIdentity, IdentityRevoked}, key...) }

// UnlistedKey is like RevokedKey for a revocation that is not in the cluster map.
func UnlistedKey(key string) []byte { return append([]byte{PrefixIdentity, IdentityUnlisted}, key...) }

// EncodeRevoked encodes a key's revocation time.
func EncodeRevoked(atNS int64) []byte {
	e := newEncoder(8)
	e.u64(uint64(atNS))
	return e.b
}

// DecodeRevoked decodes a key's revocation time.
func DecodeRevoked(b []byte) (int64, bool) {
	d := newDecoder(b)
	at := int64(d.u64())
	return at, d.ok()
}

// AccessKeyKey returns the key of an access key.
func AccessKeyKey(id string) []byte { return append([]byte{PrefixIdentity, identityAccessKey}, id...) }

// EncodeAccessKey encodes an access key.
func EncodeAccessKey(k *cfs.AccessKey) []byte {
	e := newEncoder(26 + len(k.Secret) + len(k.Name) + 4*len(k.Groups))
	e.bytes([]byte(k.Secret))
	e.bytes([]byte(k.Name))
	e.u64(uint64(k.CreatedNS))
	e.u32(k.UID)
	e.u32(k.GID)
	e.u16(uint16(len(k.Groups)))
	for _, g := range k.Groups {
		e.u32(g)
	}
	return e.b
}

// DecodeAccessKey decodes an access key.
func DecodeAccessKey(id string, b []byte) (*cfs.AccessKey, bool) {
	d := newDecoder(b)
	k := &cfs.AccessKey{ID: id, Secret: string(d.bytes()), Name: string(d.bytes()), CreatedNS: int64(d.u64()), UID: d.u32(), GID: d.u32()}
	for left := d.u16(); left > 0 && !d.bad; left-- {
		k.Groups = append(k.Groups, d.u32())
	}
	return k, d.ok() && k.Check() == nil
}

// DataKeyKey returns the key of a data key.
func DataKeyKey(id cfs.KeyID) []byte {
	return binary.BigEndian.AppendUint32([]byte{PrefixIdentity, IdentityDataKey}, uint32(id))
}

// DataKey encodes a data key.
func (e *Encoder) DataKey(k *cfs.DataKey) []byte {
	e.u64(uint64(k.CreatedNS))
	e.bytes(k.Secret)
	return e.b
}

// DecodeDataKey decodes a data key.
func DecodeDataKey(key, val []byte) (k cfs.DataKey, ok bool) {
	if len(key) != 6 {
		return k, false
	}
	d := newDecoder(val)
	k = cfs.DataKey{ID: cfs.KeyID(Uint32(key[2:])), CreatedNS: int64(d.u64()), Secret: d.bytes()}
	return k, d.ok() && k.ID != 0 && len(k.Secret) > 0
}
