package schema

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
)

// Replay is the record of a session whose client can replay after an absence. Its numbers are log
// indexes.
type Replay struct {
	// Absence is the session's last suspension, or 0 if it has replayed everything since.
	Absence uint64
	// Since is the first suspension that it has not replayed. It differs from Absence if the client
	// was cut off again during its replay.
	Since uint64
	// Admitted is set once the client has returned, and no claim of it was broken.
	Admitted bool
	// ClaimBroken is when another session last removed or replaced an entry that it had claimed.
	ClaimBroken uint64
}

// ReplayKey returns the key of a Replay.
func ReplayKey(id cfs.SessionID) []byte { return Key(PrefixReplay, uint64(id)) }

// Replay encodes a Replay.
func (e *Encoder) Replay(r Replay) []byte {
	e.u64(r.Absence)
	e.u64(r.Since)
	e.bool(r.Admitted)
	e.u64(r.ClaimBroken)
	return e.b
}

// DecodeReplay decodes a Replay.
func DecodeReplay(b []byte) (Replay, bool) {
	d := newDecoder(b)
	r := Replay{Absence: d.u64(), Since: d.u64(), Admitted: d.bool(), ClaimBroken: d.u64()}
	return r, d.ok() && r.Since <= r.Absence && (r.Since != 0 || r.Absence == 0 && !r.Admitted)
}

// TouchedKey returns the key which records that another session has added or removed an entry of a
// directory that an absent session has leased.
func TouchedKey(id cfs.SessionID, since, claimID uint64) []byte {
	return binary.BigEndian.AppendUint64(key2(PrefixTouched, uint64(id), since), claimID)
}

// Broken records that another session has removed an entry that a user had claimed, or has taken
// the locks of an owner.
type Broken struct {
	ID    uint64 // a cfs.User or a cfs.OwnerClaimID
	Index uint64 // of the log, when that last happened
}

// BrokenKey returns the key of a Broken.
func BrokenKey(session cfs.SessionID, id uint64) []byte {
	return key2(PrefixBroken, uint64(session), id)
}

// Broken encodes the value of a Broken.
func (e *Encoder) Broken(index uint64) []byte {
	e.u64(index)
	return e.b
}

// DecodeBroken decodes a Broken.
func DecodeBroken(key, val []byte) (Broken, bool) {
	if len(key) != 1+8+8 {
		return Broken{}, false
	}
	d := newDecoder(val)
	b := Broken{ID: Uint64(key[9:]), Index: d.u64()}
	return b, d.ok()
}

// LastChange is the last change of something, and the last one by any other session than that.
type LastChange struct {
	By, OtherBy cfs.SessionID
	At, OtherAt uint64
}

// Record adds a change.
func (c *LastChange) Record(by cfs.SessionID, at uint64) {
	if by != c.By {
		c.OtherBy, c.OtherAt = c.By, c.At
	}
	c.By, c.At = by, at
}

// Except returns the last change that session id did not make, or zeros.
func (c *LastChange) Except(id cfs.SessionID) (by cfs.SessionID, at uint64) {
	if c.By == id {
		return c.OtherBy, c.OtherAt
	}
	return c.By, c.At
}

func (e *Encoder) lastChange(c LastChange) {
	for _, v := range [...]uint64{uint64(c.By), c.At, uint64(c.OtherBy), c.OtherAt} {
		e.uvarint(v)
	}
}

func (d *decoder) lastChange() LastChange {
	return LastChange{By: cfs.SessionID(d.uvarint()), At: d.uvarint(), OtherBy: cfs.SessionID(d.uvarint()), OtherAt: d.uvarint()}
}

// Aspect is a part of an inode whose changes are recorded separately.
type Aspect uint8

// The aspects.
const (
	Data  Aspect = iota // the bytes and size of a file, or the entries of a directory
	Shape               // bytes were removed, as by a truncation; that also changes Data
	Perms               // mode, owner, group and extended attributes
	Times               // set explicitly
	aspects
)

// Changes is what an inode records for the sessions that are absent.
type Changes struct {
	Aspects [aspects]LastChange // at log indexes
	// Absentee is the absent session whose exclusive lease on a directory another has acquired, or 0.
	Absentee cfs.SessionID
}

// Absentee returns Changes.Absentee, or 0.
func (n *Inode) Absentee() cfs.SessionID {
	if n.Changes == nil {
		return 0
	}
	return n.Changes.Absentee
}
