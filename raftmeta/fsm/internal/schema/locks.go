package schema

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
)

// The kinds of rows under PrefixLockQueue.
const (
	LocksOfSession = 1
	LocksOfInode   = 2
)

// The lengths of keys.
const (
	LockKeyBytes      = 34
	LockQueueKeyBytes = 10
)

// LockKey returns the key of a lock. Locks sort by inode, kind, owner and start.
func LockKey(i cfs.Ino, l *cfs.Lock) []byte {
	k := make([]byte, 1, LockKeyBytes)
	k[0] = PrefixLock
	k = append(binary.BigEndian.AppendUint64(k, uint64(i)), byte(l.Kind))
	k = binary.BigEndian.AppendUint64(k, uint64(l.Session))
	k = binary.BigEndian.AppendUint64(k, l.Owner)
	return binary.BigEndian.AppendUint64(k, l.Start)
}

// LockOfKey is the inverse of LockKey; the value has the rest.
func LockOfKey(k []byte) (i cfs.Ino, l cfs.Lock) {
	i = InoAt(k, 1)
	l.Kind = cfs.LockKind(k[9])
	l.Session = cfs.SessionID(binary.BigEndian.Uint64(k[10:]))
	l.Owner = binary.BigEndian.Uint64(k[18:])
	l.Start = binary.BigEndian.Uint64(k[26:])
	return i, l
}

// LockedByKey returns the key of a lock in its session's index.
func LockedByKey(i cfs.Ino, l *cfs.Lock) []byte {
	k := make([]byte, 1, LockKeyBytes)
	k[0] = PrefixLockedBy
	k = binary.BigEndian.AppendUint64(k, uint64(l.Session))
	k = append(binary.BigEndian.AppendUint64(k, uint64(i)), byte(l.Kind))
	k = binary.BigEndian.AppendUint64(k, l.Owner)
	return binary.BigEndian.AppendUint64(k, l.Start)
}

// LockOfListKey is the inverse of LockedByKey.
func LockOfListKey(k []byte) (i cfs.Ino, l cfs.Lock) {
	l.Session = cfs.SessionID(binary.BigEndian.Uint64(k[1:]))
	i = InoAt(k, 9)
	l.Kind = cfs.LockKind(k[17])
	l.Owner = binary.BigEndian.Uint64(k[18:])
	l.Start = binary.BigEndian.Uint64(k[26:])
	return i, l
}

// LockQueueKey returns the key that queues the locks of a session or an inode for deletion.
func LockQueueKey(what byte, id uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{PrefixLockQueue, what}, id)
}

// LockValue is the value of a lock's row.
type LockValue struct {
	End  uint64
	Type cfs.LockType
	PID  uint32
	// Flock is cfs.Lock.Flock. It is stored only if it is set.
	Flock bool
}

// EncodeLockValue encodes a lock value.
func EncodeLockValue(l LockValue) []byte {
	e := newEncoder(13)
	e.u8(uint8(l.Type))
	e.u64(l.End)
	e.u32(l.PID)
	if l.Flock {
		e.bool(true)
	}
	return e.b
}

func decodeLockValue(b []byte) (LockValue, bool) {
	d := newDecoder(b)
	l := LockValue{Type: cfs.LockType(d.u8()), End: d.u64(), PID: d.u32()}
	if len(d.b) > 0 {
		l.Flock = d.bool()
		d.bad = d.bad || !l.Flock
	}
	return l, d.ok() && (l.Type == cfs.LockRead || l.Type == cfs.LockWrite)
}

// DecodeLock decodes a lock.
func DecodeLock(k, v []byte) (i cfs.Ino, l cfs.Lock, ok bool) {
	if len(k) != LockKeyBytes {
		return 0, l, false
	}
	val, ok := decodeLockValue(v)
	i, l = LockOfKey(k)
	l.Type, l.End, l.PID, l.Flock = val.Type, val.End, val.PID, val.Flock
	return i, l, ok && l.Start <= l.End && l.Kind >= cfs.LockPosix && l.Kind <= LeaseKind(cfs.LockFlock)
}

// LeaseKind returns the kind under which the lock leases of a kind are stored. A lease is the row
// of a lock of the whole file, with owner 0.
func LeaseKind(kind cfs.LockKind) cfs.LockKind { return kind + cfs.LockFlock }

// SameOwner reports whether two locks have the same owner in the same session.
func SameOwner(a, b *cfs.Lock) bool { return a.Session == b.Session && a.Owner == b.Owner }

// LocksOverlap reports whether two ranges share a byte.
func LocksOverlap(a, b *cfs.Lock) bool { return a.Start <= b.End && b.Start <= a.End }

// LocksAdjoin reports whether one range ends where the other begins.
func LocksAdjoin(a, b *cfs.Lock) bool {
	return a.End != cfs.MaxLockEnd && a.End+1 == b.Start || b.End != cfs.MaxLockEnd && b.End+1 == a.Start
}
