package schema

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
)

// Dirent is the value of a directory entry.
type Dirent struct {
	Ino  cfs.Ino
	Mode uint32 // type bits
	// Added is the log index at which the entry was written, or 0 if no snapshot existed then.
	Added uint64
	// Claimant is zero unless the entry was added with cfs.Op.Claim.
	Claimant Claimant
}

// Claimant is the session that has claimed a name, and the user on whose behalf.
type Claimant struct {
	Session cfs.SessionID
	User    cfs.User
}

// These bits of an entry's stored mode say which fields of its Claimant follow.
const (
	isClaimed    = 1
	hasClaimUser = 2
)

// DirentKey returns the key of a directory entry.
func DirentKey(dir cfs.Ino, name string) []byte {
	k := make([]byte, 1, stackKeyBytes)
	k[0] = PrefixDirent
	return append(binary.BigEndian.AppendUint64(k, uint64(dir)), name...)
}

// EncodeDirent encodes a directory entry.
func EncodeDirent(v Dirent) []byte { return newEncoder(12).Dirent(v) }

// Dirent encodes a directory entry.
func (e *Encoder) Dirent(v Dirent) []byte {
	e.u64(uint64(v.Ino))
	switch {
	case v.Claimant.Session == 0:
		e.u32(v.Mode)
	case v.Claimant.User == cfs.AnyUser:
		e.u32(v.Mode | isClaimed)
		e.uvarint(uint64(v.Claimant.Session))
	default:
		e.u32(v.Mode | isClaimed | hasClaimUser)
		e.uvarint(uint64(v.Claimant.Session))
		e.u32(uint32(v.Claimant.User))
	}
	if v.Added != 0 {
		e.u64(v.Added)
	}
	return e.b
}

// DecodeDirent decodes a directory entry.
func DecodeDirent(b []byte) (Dirent, bool) {
	d := newDecoder(b)
	v := Dirent{Ino: cfs.Ino(d.u64()), Mode: d.u32()}
	if v.Mode&isClaimed != 0 {
		v.Mode, v.Claimant.Session = v.Mode&^isClaimed, cfs.SessionID(d.uvarint())
		d.bad = d.bad || v.Claimant.Session == 0
	}
	if v.Claimant.Session != 0 && v.Mode&hasClaimUser != 0 {
		v.Mode, v.Claimant.User = v.Mode&^hasClaimUser, cfs.User(d.u32())
		d.bad = d.bad || v.Claimant.User == cfs.AnyUser
	}
	if len(d.b) > 0 {
		v.Added = d.u64()
		d.bad = d.bad || v.Added == 0
	}
	return v, d.ok()
}

// CookieKeyPrefix is the length of an index key without the name.
const CookieKeyPrefix = 1 + 8 + 8

// CookieKey returns the key of an index row with a given cookie.
func CookieKey(dir cfs.Ino, cookie uint64, name string) []byte {
	k := make([]byte, 1, stackKeyBytes)
	k[0] = PrefixCookie
	return append(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(k, uint64(dir)), cookie), name...)
}

// IndexKey returns the key of an entry's index row.
func IndexKey(dir cfs.Ino, name string) []byte { return CookieKey(dir, cfs.Cookie(name), name) }

// LinkKeyPrefix is the length of a link's key without the name.
const LinkKeyPrefix = 1 + 8 + 8

// LinkKey returns the key of a link.
func LinkKey(i, dir cfs.Ino, name string) []byte {
	return append(key2(PrefixLink, uint64(i), uint64(dir)), name...)
}

// Link encodes a link.
func (e *Encoder) Link(l *cfs.Link) []byte {
	e.u64(l.ID)
	e.Version(&l.Version)
	return e.b
}

func (d *decoder) link(l *cfs.Link) { l.ID, l.Version = d.u64(), d.version() }

// DecodeLink decodes a link.
func DecodeLink(key, val []byte) (l cfs.Link, ok bool) {
	if len(key) <= LinkKeyPrefix {
		return l, false
	}
	l.Dir, l.Name = InoAt(key, 9), string(key[LinkKeyPrefix:])
	d := newDecoder(val)
	d.link(&l)
	return l, d.ok()
}
