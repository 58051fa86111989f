package fuse

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// The format of the handle log, which docs/dev/format/takeover.md describes.
const (
	handleLogName    = "handles-v1"
	slotBytes        = 32
	maxHandleLogSize = (maxHandles+maxPins)*slotBytes + 4*maxInitBytes
)

// slotKind is 0 in a free slot.
type slotKind uint8

const (
	slotHeader slotKind = iota + 1
	slotHandle
	slotPin
)

// logSlot is a record of the handle log.
type logSlot struct {
	Kind slotKind
	// Marked means that a handle has used locks or, in the header, that all writes were committed.
	Marked bool
	Mode   ioMode
	_      byte
	Arg    uint32 // a handle's flags, a pin's backing ID, or the size of the state after the header
	ID     uint64 // a handle's number, the local inode of a pin's file, or the session
	Ino    cfs.Ino
	_      uint64
}

func (s logSlot) encode() (b [slotBytes]byte) {
	if b[0], b[2] = byte(s.Kind), byte(s.Mode); s.Marked {
		b[1] = 1
	}
	binary.LittleEndian.PutUint32(b[4:], s.Arg)
	binary.LittleEndian.PutUint64(b[8:], s.ID)
	binary.LittleEndian.PutUint64(b[16:], uint64(s.Ino))
	return b
}

// handleLog lists the handles and pins that the kernel has, in a file that outlives the process. A
// nil handleLog records nothing. A slot is named by its offset, and 0 is none.
//
// The file is in memory, so only its growth can fail. A successor treats such a handle as lost.
type handleLog struct {
	file *os.File

	mu   sync.Mutex
	free []int64
	end  int64
}

// createHandleLog replaces the log in dir with one that has the handles and pins of fs, which must
// not be serving yet.
func createHandleLog(dir string, fs *fileSystem, base *handoverState, id cfs.SessionID) (*handleLog, error) {
	path := filepath.Join(dir, handleLogName)
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	base.Locks = nil
	state := base.encode()
	header := logSlot{Kind: slotHeader, Arg: uint32(len(state)), ID: uint64(id)}.encode()
	n, err := f.Write(slices.Concat(header[:], state, make([]byte, -len(state)&(slotBytes-1))))
	l := &handleLog{file: f, end: int64(n)}
	fs.files.each(l.addHandle)
	for _, pin := range fs.pass.frozenPins() {
		l.addPin(pin)
	}
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return l, nil
}

func (l *handleLog) add(s logSlot) (slot int64) {
	l.mu.Lock()
	if last := len(l.free) - 1; last >= 0 {
		slot, l.free = l.free[last], l.free[:last]
	} else {
		slot, l.end = l.end, l.end+slotBytes
	}
	l.mu.Unlock()
	b := s.encode()
	_, _ = l.file.WriteAt(b[:], slot)
	return slot
}

// addHandle records a handle whose I/O mode has been chosen.
func (l *handleLog) addHandle(fh uint64, h *openFile) {
	if l != nil {
		h.slot = l.add(logSlot{Kind: slotHandle, Marked: h.locks.any() || h.isLost(), Mode: h.use.mode, Arg: h.flags, ID: fh, Ino: h.ino})
	}
}

func (l *handleLog) addPin(p *pin) {
	var st unix.Stat_t
	if l != nil && unix.Fstat(int(p.file.Fd()), &st) == nil {
		p.slot = l.add(logSlot{Kind: slotPin, Arg: uint32(p.id), ID: st.Ino, Ino: p.ino})
	}
}

// markLocked must precede a handle's request for a lock.
func (l *handleLog) markLocked(h *openFile) {
	if l != nil && h.slot != 0 {
		_, _ = l.file.WriteAt([]byte{1}, h.slot+1)
	}
}

// markCommitted records that no write was lost. No request may be served afterwards.
func (l *handleLog) markCommitted() error {
	_, err := l.file.WriteAt([]byte{1}, 1)
	return err
}

func (l *handleLog) remove(slot int64) {
	if l == nil || slot == 0 {
		return
	}
	_, _ = l.file.WriteAt([]byte{0}, slot)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free = append(l.free, slot)
}

// loggedState is a decoded handle log.
type loggedState struct {
	header logSlot
	base   *handoverState // without handles
	slots  []logSlot
}

func decodeHandleLog(b []byte) (s loggedState, err error) {
	_, err = binary.Decode(b, binary.LittleEndian, &s.header)
	size := int64(s.header.Arg)
	first := slotBytes + size + -size&(slotBytes-1)
	if err != nil || s.header.Kind != slotHeader || first > int64(len(b)) || len(b) > maxHandleLogSize {
		return s, cfs.Errorf("handle log", cfs.Invalid, "invalid header, or size of %d bytes", len(b))
	}
	if s.base, err = decodeHandover(b[slotBytes:][:size]); err != nil {
		return s, err
	}
	s.slots = make([]logSlot, len(b[first:])/slotBytes)
	_, err = binary.Decode(b[first:], binary.LittleEndian, s.slots)
	return s, err
}
