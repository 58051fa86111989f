package schema

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
)

// The kinds of rows under PrefixRemoved.
const (
	removedName  = 'n' // directory, claim ID, session, user: a RemovedName
	removalQueue = 'q' // session: a RemovalQueue
	removalSlot  = 's' // session, position: a RemovalSlot
)

// RemovedName is a claimed name that another session has removed. The cfs.ClaimID of the empty name
// stands for all of a claimant's names in a directory.
type RemovedName struct {
	Dir      cfs.Ino
	ClaimID  uint64
	Claimant Claimant

	Index    uint64 // of the log, when it was removed
	Position uint64 // of the RemovalSlot with which it is forgotten
}

// RemovedNamePrefix returns the start of the keys of one name.
func RemovedNamePrefix(dir cfs.Ino, claimID uint64) []byte {
	k := binary.BigEndian.AppendUint64([]byte{PrefixRemoved, removedName}, uint64(dir))
	return binary.BigEndian.AppendUint64(k, claimID)
}

// Key returns the key of the row.
func (n RemovedName) Key() []byte {
	k := binary.BigEndian.AppendUint64(RemovedNamePrefix(n.Dir, n.ClaimID), uint64(n.Claimant.Session))
	return binary.BigEndian.AppendUint32(k, uint32(n.Claimant.User))
}

// RemovedName encodes the value of a RemovedName.
func (e *Encoder) RemovedName(n RemovedName) []byte {
	e.u64(n.Index)
	e.u64(n.Position)
	return e.b
}

// DecodeRemovedName decodes a RemovedName.
func DecodeRemovedName(key, val []byte) (RemovedName, bool) {
	if len(key) != 2+8+8+8+4 || key[1] != removedName {
		return RemovedName{}, false
	}
	d := newDecoder(val)
	by := Claimant{Session: cfs.SessionID(Uint64(key[18:])), User: cfs.User(binary.BigEndian.Uint32(key[26:]))}
	n := RemovedName{Dir: cfs.Ino(Uint64(key[2:])), ClaimID: Uint64(key[10:]), Claimant: by, Index: d.u64(), Position: d.u64()}
	return n, d.ok()
}

// RemovalQueue has the positions [First, Next) of a session's slots. It is never empty.
type RemovalQueue struct{ First, Next uint64 }

// RemovalQueueKey returns the key of a RemovalQueue.
func RemovalQueueKey(id cfs.SessionID) []byte {
	return binary.BigEndian.AppendUint64([]byte{PrefixRemoved, removalQueue}, uint64(id))
}

// RemovalQueue encodes a RemovalQueue.
func (e *Encoder) RemovalQueue(q RemovalQueue) []byte {
	e.u64(q.First)
	e.u64(q.Next)
	return e.b
}

// DecodeRemovalQueue decodes a RemovalQueue.
func DecodeRemovalQueue(val []byte) (RemovalQueue, bool) {
	d := newDecoder(val)
	q := RemovalQueue{First: d.u64(), Next: d.u64()}
	return q, d.ok() && q.First < q.Next
}

// RemovalSlot lists a RemovedName of a session in the order of the removals.
type RemovalSlot struct {
	Dir     cfs.Ino
	ClaimID uint64
	User    cfs.User
	AtS     uint64 // the Unix time at which the slot was added
}

// RemovalSlotKey returns the key of a RemovalSlot.
func RemovalSlotKey(id cfs.SessionID, position uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{PrefixRemoved, removalSlot}, uint64(id)), position)
}

// RemovalSlot encodes a RemovalSlot.
func (e *Encoder) RemovalSlot(s RemovalSlot) []byte {
	e.u64(uint64(s.Dir))
	e.u64(s.ClaimID)
	e.u32(uint32(s.User))
	e.u64(s.AtS)
	return e.b
}

// DecodeRemovalSlot decodes a RemovalSlot.
func DecodeRemovalSlot(val []byte) (RemovalSlot, bool) {
	d := newDecoder(val)
	s := RemovalSlot{Dir: cfs.Ino(d.u64()), ClaimID: d.u64(), User: cfs.User(d.u32()), AtS: d.u64()}
	return s, d.ok()
}

// SessionOfRemoval returns the session of a valid row under PrefixRemoved, and reports whether the
// row is its RemovalQueue.
func SessionOfRemoval(key []byte) (id cfs.SessionID, isQueue bool) {
	if key[1] == removedName {
		return cfs.SessionID(Uint64(key[18:])), false
	}
	return cfs.SessionID(Uint64(key[2:])), key[1] == removalQueue
}

func validRemoved(k, v []byte) bool {
	switch k[1] {
	case removalQueue:
		return len(k) == 2+8 && succeeded(DecodeRemovalQueue(v))
	case removalSlot:
		return len(k) == 2+8+8 && succeeded(DecodeRemovalSlot(v))
	}
	return succeeded(DecodeRemovedName(k, v))
}
