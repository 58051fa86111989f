package handover

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

const (
	logName     = "handles-v1"
	slotBytes   = 32
	maxLogBytes = (MaxHandles+MaxPins)*slotBytes + 4*maxInitBytes
)

// recordKind is 0 in a free slot. A reader ignores the kinds that it does not know.
type recordKind uint8

const (
	kindHeader recordKind = iota + 1
	kindHandle
	kindPin
)

// record is the content of a slot.
type record struct {
	Kind recordKind
	// Marked means that a handle has used locks or, in the header, that all writes were committed.
	Marked bool
	Mode   kernel.IOMode
	_      byte
	Arg    uint32 // a handle's flags, a pin's backing ID, or the size of the state after the header
	ID     uint64 // a handle's number, the local inode of a pin's file, or the session
	Ino    cfs.Ino
	_      uint64
}

func (r record) encode() (b [slotBytes]byte) {
	if b[0], b[2] = byte(r.Kind), byte(r.Mode); r.Marked {
		b[1] = 1
	}
	binary.LittleEndian.PutUint32(b[4:], r.Arg)
	binary.LittleEndian.PutUint64(b[8:], r.ID)
	binary.LittleEndian.PutUint64(b[16:], uint64(r.Ino))
	return b
}

// Slot is the offset of a record in a Log, or 0 for none.
type Slot int64

// Log lists the handles and pins that the kernel has, in a file that outlives the process. A nil
// Log records nothing.
//
// The file is in memory, so only its growth can fail. A successor treats such a handle as lost.
type Log struct {
	file *os.File

	mu   sync.Mutex
	free []Slot
	end  Slot
}

// CreateLog atomically replaces the log in dir. base is the mount's state without handles, and
// populate adds the handles and pins that exist already.
func CreateLog(dir string, base State, session cfs.SessionID, populate func(*Log)) (*Log, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, logName)
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	base.Locks = nil // They will have been served.
	state := base.Encode()
	header := record{Kind: kindHeader, Arg: uint32(len(state)), ID: uint64(session)}.encode()
	n, err := f.Write(slices.Concat(header[:], state, make([]byte, -len(state)&(slotBytes-1))))
	l := &Log{file: f, end: Slot(n)}
	if err == nil {
		populate(l)
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return l, nil
}

func (l *Log) add(r record) (slot Slot) {
	if l == nil {
		return 0
	}
	l.mu.Lock()
	if last := len(l.free) - 1; last >= 0 {
		slot, l.free = l.free[last], l.free[:last]
	} else {
		slot, l.end = l.end, l.end+slotBytes
	}
	l.mu.Unlock()
	b := r.encode()
	_, _ = l.file.WriteAt(b[:], int64(slot))
	return slot
}

// AddHandle records an open file.
func (l *Log) AddHandle(fh uint64, ino cfs.Ino, flags uint32, mode kernel.IOMode) Slot {
	return l.add(record{Kind: kindHandle, Mode: mode, Arg: flags, ID: fh, Ino: ino})
}

// AddPin records that f is an inode's backing file.
func (l *Log) AddPin(ino cfs.Ino, backingID int32, f *os.File) Slot {
	var st unix.Stat_t
	if l == nil || unix.Fstat(int(f.Fd()), &st) != nil {
		return 0
	}
	return l.add(record{Kind: kindPin, Arg: uint32(backingID), ID: st.Ino, Ino: ino})
}

// MarkUnrecoverable makes a successor treat a handle as lost. It must precede a request for a lock.
func (l *Log) MarkUnrecoverable(handle Slot) {
	if l != nil && handle != 0 {
		_, _ = l.file.WriteAt([]byte{1}, int64(handle)+1)
	}
}

// MarkCommitted records that no write was lost. No request may be served afterwards.
func (l *Log) MarkCommitted() error {
	_, err := l.file.WriteAt([]byte{1}, 1)
	return err
}

// Remove frees a slot.
func (l *Log) Remove(slot Slot) {
	if l == nil || slot == 0 {
		return
	}
	_, _ = l.file.WriteAt([]byte{0}, int64(slot))
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free = append(l.free, slot)
}

// Snapshot is the content of the Log of a daemon that has exited.
type Snapshot struct {
	// Session is that daemon's session.
	Session cfs.SessionID
	// Committed is set if the daemon committed all writes before it exited.
	Committed bool

	base    *State
	records []record
}

// ReadLog reads the log in dir. Its errors are of kind cfs.Invalid or cfs.Unsupported.
func ReadLog(dir string) (*Snapshot, error) {
	b, err := os.ReadFile(filepath.Join(dir, logName))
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
	base, err := Decode(b[slotBytes:][:size])
	if err != nil {
		return nil, err
	}
	s := &Snapshot{cfs.SessionID(header.ID), header.Marked, base, make([]record, len(b[first:])/slotBytes)}
	_, err = binary.Decode(b[first:], binary.LittleEndian, s.records)
	return s, err
}
