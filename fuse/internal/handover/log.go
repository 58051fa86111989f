package handover

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/loss"
)

const (
	logName   = "handles-v1"
	slotBytes = 32
	// maxLogBytes must not grow: release 0.3.0 rejects a larger log.
	maxLogBytes = (MaxHandles+MaxPins)*slotBytes + 4*maxInitBytes
	// growBytes is how much memory the log allocates at a time.
	growBytes = 64 << 10
)

// recordKind is 0 in a free slot. A reader ignores the kinds that it does not know.
type recordKind uint8

// The kinds of records, and the meaning of their fields.
const (
	// Marked: all writes were committed. Arg: the size of the state that follows. ID: the session.
	// Extra: the Unix time in nanoseconds at which the session was last known to be alive.
	kindHeader recordKind = iota + 1
	// Marked: it has used locks, or is lost. Mode: kernel.IOMode. Arg: open flags. ID: its number.
	// Extra: the loss.Writer that has opened it.
	kindHandle
	// Arg: the backing ID. ID: the local inode of the backing file.
	kindPin
	// An uncommitted change. Mode: client.Pending, or 0 if it only names a writer. Extra: the
	// loss.Writer, or 0. ID: its Instance. Marked: it was sent in the header's session, as the command
	// whose sequence number has Flags as its high bits and Arg as its low bits.
	kindPending
	// An owner that has locked through a handle. Mode: cfs.LockKind. ID: the handle. Extra: the owner.
	kindHandleOwner
	// An owner that holds locks. Mode: cfs.LockKind. ID: the owner.
	kindLockOwner
	// A lock. Mode: cfs.LockType. Arg: the slot of its kindLockOwner. ID and Extra: its first and
	// last byte. Ino: the process ID.
	kindLock
	// A loss.Entry. Mode: its Scope. Arg: User. The other fields depend on the scope; see AddLoss.
	kindLoss
	// A job to which release 0.4.0 or 0.5.0 has reported a loss. Arg: the slot of the kindLoss.
	// ID: the job.
	kindReported
	// The rest of the loss.Writer of another record. Arg: the slot of that. Mode: its Role. Extra, ID
	// and Ino: the user and group, the instance and the session of its Shell.
	kindLineage
	// A volume of a stop. Arg: the slot of the kindLoss. ID: the volume.
	kindVolume
	// The mount. ID and Extra: the major and minor number of its device.
	kindDevice
)

// The flags of the header.
const (
	// flagComplete is set by daemons that record uncommitted changes and locks.
	flagComplete = 1 << iota
	// flagLocksMissing is set if a lock found no room.
	flagLocksMissing
	// flagUnknownPast is History.UnknownPast.
	flagUnknownPast
)

// HandleFlags say why a handle fails.
type HandleFlags uint8

const (
	// HandleLost is set if the handle fails with EIO.
	HandleLost HandleFlags = 1 << iota
	// HandleLockLost is set if it held a lock that another client may have taken.
	HandleLockLost
)

// PinFlags describe the data that may exist only in a backing file.
type PinFlags uint8

const (
	// PinMappable is set if programs may store to the file through a mapping.
	PinMappable PinFlags = 1 << iota
	// PinUnsynced is set if the kernel writes the file, and it has not been synced.
	PinUnsynced
	// PinUnpushed is set if the file was closed, and the client still lacks some of its data.
	PinUnpushed
)

// record is the content of a slot.
type record struct {
	Kind   recordKind
	Marked bool
	Mode   uint8
	Flags  uint8
	Arg    uint32
	ID     uint64
	Ino    cfs.Ino
	Extra  uint64
}

// Offsets in a slot.
const (
	markedAt = 1
	modeAt   = 2
	flagsAt  = 3
	argAt    = 4
	idAt     = 8
	inoAt    = 16
	extraAt  = 24
)

// put writes r to a free slot. The kind comes last, because the process may die at any instruction.
func (r record) put(b []byte) {
	if b[markedAt], b[modeAt], b[flagsAt] = 0, r.Mode, r.Flags; r.Marked {
		b[markedAt] = 1
	}
	binary.LittleEndian.PutUint32(b[argAt:], r.Arg)
	binary.LittleEndian.PutUint64(b[idAt:], r.ID)
	binary.LittleEndian.PutUint64(b[inoAt:], uint64(r.Ino))
	binary.LittleEndian.PutUint64(b[extraAt:], r.Extra)
	b[0] = byte(r.Kind)
}

// Slot is the offset of a record in a Log, or 0 for none.
type Slot uint32

// Log lists what a successor must know: the kernel's handles and pins, the client's uncommitted
// changes and locks, and earlier losses. It implements client.Recorder and loss.Journal. A nil Log
// records nothing.
//
// The log is a shared mapping of a file in memory, so it outlives the process, and only its growth
// takes a system call.
type Log struct {
	file *os.File
	path string
	// hasState is set if the mount can be recovered. Otherwise the log omits locks and readers.
	hasState bool

	mu      sync.Mutex
	mapping []byte // maxLogBytes long; nil after Close
	first   Slot   // after the header and the state
	size    Slot   // of the file
	limit   Slot   // maxLogBytes, except in tests
	end     Slot   // of the slots that have been used
	free    []Slot
	locks   map[lockOwner]*ownerSlots
	details map[Slot][]Slot // the records that complete another
}

// CreateLog atomically replaces the log in dir. base is the mount's state without handles, and
// populate adds the records that exist already. The caller must close the log.
func CreateLog(dir string, base State, populate func(*Log)) (*Log, error) {
	base.Locks = nil // They will have been served.
	return createLog(filepath.Join(dir, logName), base.Encode(), populate)
}

// createLog creates a log with an encoded state. Without one, it serves only for Snapshot.Inherit.
func createLog(path string, state []byte, populate func(*Log)) (*Log, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path+".new", os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	var header [slotBytes]byte
	record{Kind: kindHeader, Flags: flagComplete, Arg: uint32(len(state))}.put(header[:])
	n, err := f.Write(slices.Concat(header[:], state, make([]byte, -len(state)&(slotBytes-1))))
	if err == nil { // The lock tells a Trail that the daemon is alive.
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	}
	l := &Log{file: f, path: path, hasState: len(state) > 0, first: Slot(n), size: Slot(n), end: Slot(n), limit: maxLogBytes, locks: map[lockOwner]*ownerSlots{}, details: map[Slot][]Slot{}}
	if err == nil {
		l.mapping, err = unix.Mmap(int(f.Fd()), 0, maxLogBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err == nil {
		populate(l)
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// IsForRecovery reports whether a successor may continue the mount with this log.
func (l *Log) IsForRecovery() bool { return l != nil && l.hasState }

// Close leaves the file as it is. Later calls record nothing.
func (l *Log) Close() (err error) {
	l.update(func() {
		err = unix.Munmap(l.mapping)
		l.mapping = nil
	})
	if l != nil && l.file != nil {
		err, l.file = errors.Join(err, l.file.Close()), nil
	}
	return err
}

// update calls fn with the log locked, unless it is nil or closed.
func (l *Log) update(fn func()) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mapping != nil {
		fn()
	}
}

// add returns the slot of a new record, or 0 if there is no room.
func (l *Log) add(r record) (slot Slot) {
	l.update(func() { slot = l.addLocked(r) })
	return slot
}

// addDetailed is add for a record that others complete. It sets their Arg to its slot.
func (l *Log) addDetailed(r record, details ...record) (slot Slot) {
	l.update(func() {
		slot = l.addLocked(r)
		for i := 0; i < len(details) && slot != 0; i++ {
			details[i].Arg = uint32(slot)
			detail := l.addLocked(details[i])
			l.details[slot] = append(l.details[slot], detail)
			if detail == 0 { // The log is full, and half a record would name the wrong job.
				l.removeLocked(slot)
				slot = 0
			}
		}
	})
	return slot
}

func (l *Log) addLocked(r record) (slot Slot) {
	if last := len(l.free) - 1; last >= 0 {
		slot, l.free = l.free[last], l.free[:last]
	} else if l.end < l.size || l.growLocked() {
		slot, l.end = l.end, l.end+slotBytes
	} else {
		return 0
	}
	r.put(l.mapping[slot:])
	return slot
}

// growLocked allocates more slots. A store to a hole would raise SIGBUS if the memory is full.
func (l *Log) growLocked() bool {
	n, _ := l.file.WriteAt(make([]byte, min(growBytes, l.limit-l.size)), int64(l.size))
	l.size += Slot(n) &^ (slotBytes - 1)
	return l.end < l.size
}

// Remove frees a slot.
func (l *Log) Remove(slot Slot) { l.update(func() { l.removeLocked(slot) }) }

func (l *Log) removeLocked(slot Slot) {
	if slot != 0 {
		l.mapping[slot] = 0
		l.free = append(l.free, slot)
		for _, detail := range l.details[slot] {
			l.removeLocked(detail)
		}
		delete(l.details, slot)
	}
}

// set changes one byte of a record.
func (l *Log) set(slot, at Slot, value uint8) {
	if slot != 0 {
		l.update(func() { l.mapping[slot+at] = value })
	}
}

// AddHandle records an open file. A successor treats a handle without a slot as lost.
func (l *Log) AddHandle(fh uint64, ino cfs.Ino, flags uint32, mode kernel.IOMode, state HandleFlags, by loss.Writer) Slot {
	if !l.IsForRecovery() && flags&unix.O_ACCMODE == unix.O_RDONLY {
		return 0
	}
	return l.add(record{Kind: kindHandle, Marked: state != 0, Mode: uint8(mode), Flags: uint8(state), Arg: flags, ID: fh, Ino: ino, Extra: packWriter(by)})
}

// SetDevice records the mount's device number, MAJOR:MINOR.
func (l *Log) SetDevice(dev string) {
	r := record{Kind: kindDevice}
	if _, err := fmt.Sscanf(dev, "%d:%d", &r.ID, &r.Extra); err == nil {
		l.add(r)
	}
}

// AddPin records that f is an inode's backing file.
func (l *Log) AddPin(ino cfs.Ino, backingID int32, f *os.File) Slot {
	var st unix.Stat_t
	if l == nil || unix.Fstat(int(f.Fd()), &st) != nil {
		return 0
	}
	return l.add(record{Kind: kindPin, Arg: uint32(backingID), ID: st.Ino, Ino: ino})
}

// SetPinFlags sets and clears flags of a pin.
func (l *Log) SetPinFlags(pin Slot, set, clear PinFlags) {
	if pin != 0 {
		l.update(func() { l.mapping[pin+flagsAt] = l.mapping[pin+flagsAt]&^uint8(clear) | uint8(set) })
	}
}

// AddPending implements client.Recorder.
func (l *Log) AddPending(i cfs.Ino, p client.Pending) uint32 {
	return l.AddPendingBy(i, p, loss.Writer{})
}

// AddPendingBy is AddPending with the writer of the change.
func (l *Log) AddPendingBy(i cfs.Ino, p client.Pending, w loss.Writer) uint32 {
	r := record{Kind: kindPending, Mode: uint8(p), Ino: i, ID: uint64(w.Instance), Extra: packWriter(w)}
	return uint32(l.addDetailed(r, lineageOf(w)...))
}

// SetPending implements client.Recorder.
func (l *Log) SetPending(id uint32, p client.Pending) {
	if p == 0 {
		l.Remove(Slot(id))
	} else {
		l.set(Slot(id), modeAt, uint8(p))
	}
}

// maxLoggedSeq is the highest sequence number that fits a record.
const maxLoggedSeq = 1<<40 - 1

// SetCommand sets the command that commits all changes of a record, or none if seq is 0.
func (l *Log) SetCommand(id uint32, session cfs.SessionID, seq uint64) {
	l.update(func() {
		b := l.mapping[id:]
		// The mark is cleared first and set last, because the process may die in between.
		b[markedAt] = 0
		if seq != 0 && seq <= maxLoggedSeq && session == l.sessionLocked() {
			b[flagsAt] = uint8(seq >> 32)
			binary.LittleEndian.PutUint32(b[argAt:], uint32(seq))
			b[markedAt] = 1
		}
	})
}

// seq returns the sequence number that SetCommand has set, or 0.
func (r record) seq() uint64 {
	if !r.Marked {
		return 0
	}
	return uint64(r.Flags)<<32 | uint64(r.Arg)
}

func (l *Log) sessionLocked() cfs.SessionID {
	return cfs.SessionID(binary.LittleEndian.Uint64(l.mapping[idAt:]))
}

// SetSession implements client.Recorder.
func (l *Log) SetSession(id cfs.SessionID, now time.Time) {
	l.update(func() {
		if id != l.sessionLocked() {
			// The same sequence number in the new session would vouch for another command.
			for slot := l.first; slot < l.end; slot += slotBytes {
				if recordKind(l.mapping[slot]) == kindPending {
					l.mapping[slot+markedAt] = 0
				}
			}
		}
		binary.LittleEndian.PutUint64(l.mapping[idAt:], uint64(id))
		binary.LittleEndian.PutUint64(l.mapping[extraAt:], uint64(now.UnixNano()))
	})
}

// MarkCommitted records that no write was lost. No request may be served afterwards.
func (l *Log) MarkCommitted() { l.update(func() { l.mapping[markedAt] = 1 }) }

// Snapshot is the content of the Log of a daemon that has exited or is suspended.
type Snapshot struct {
	// Session is that daemon's session.
	Session cfs.SessionID
	// Committed is set if the daemon committed all writes before it exited.
	Committed bool

	flags   uint8
	aliveNS int64
	base    *State // nil if the mount could not be recovered
	first   Slot   // of records[0]
	records []record
}

// all yields the records of one kind, and their slots.
func (s *Snapshot) all(kind recordKind) func(yield func(Slot, record) bool) {
	return func(yield func(Slot, record) bool) {
		for i, r := range s.records {
			if r.Kind == kind && !yield(s.first+Slot(i)*slotBytes, r) {
				return
			}
		}
	}
}

// Device returns the device number of the daemon's mount, or "" if it is unknown.
func (s *Snapshot) Device() string {
	for _, r := range s.all(kindDevice) {
		return fmt.Sprint(r.ID, ":", r.Extra)
	}
	return ""
}

// isComplete reports whether the daemon has recorded its uncommitted changes and locks.
func (s *Snapshot) isComplete() bool { return s.flags&flagComplete != 0 }

// ReadLog reads the log in dir. Its errors are of kind cfs.Invalid or cfs.Unsupported.
func ReadLog(dir string) (*Snapshot, error) {
	s, err := readLog(filepath.Join(dir, logName))
	if err == nil && s.base == nil {
		return nil, cfs.Errorf("handle log", cfs.Invalid, "the mount's state is missing")
	}
	return s, err
}

func readLog(path string) (*Snapshot, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, cfs.E("", cfs.Invalid, err)
	}
	return decodeLog(b)
}

func decodeLog(b []byte) (*Snapshot, error) {
	var header record
	_, err := binary.Decode(b, binary.LittleEndian, &header)
	size := int64(header.Arg)
	first := slotBytes + size + -size&(slotBytes-1)
	if err != nil || header.Kind != kindHeader || first > int64(len(b)) || len(b) > maxLogBytes {
		return nil, cfs.Errorf("handle log", cfs.Invalid, "invalid header, or size of %d bytes", len(b))
	}
	var base *State
	if size > 0 {
		if base, err = Decode(b[slotBytes:][:size]); err != nil {
			return nil, err
		}
	}
	s := &Snapshot{
		Session: cfs.SessionID(header.ID), Committed: header.Marked, flags: header.Flags, aliveNS: int64(header.Extra),
		base: base, first: Slot(first), records: make([]record, len(b[first:])/slotBytes),
	}
	_, err = binary.Decode(b[first:], binary.LittleEndian, s.records)
	return s, err
}
