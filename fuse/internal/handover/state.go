package handover

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

// Later releases read what this one writes: do not change a record without a new version.
const (
	magic   = 0x5245564f444e4148 // "HANDOVER"
	version = 1

	// MaxHandles bounds the open files, and separately the open directories, of a mount.
	MaxHandles = 1 << 20
	// MaxPins bounds the backing files of a mount.
	MaxPins = 1 << 16
	// maxLockOwners bounds the lock owners of all handles.
	maxLockOwners = 4 * MaxHandles
	// maxSums bounds the block hashes of all pins: 4 TiB of files under write passthrough.
	maxSums = 1 << 26
	// maxDeferredLocks bounds the lock requests without a reply. Each blocks a thread of a program.
	maxDeferredLocks = 1 << 20
	// maxInitBytes bounds the INIT request, and its reply.
	maxInitBytes = 4096
	// lostOpenedNS marks the ClientFile of a lost handle.
	lostOpenedNS = -1

	stateOp = "state of the mount"
)

// State describes the handles and pins of a paused mount.
type State struct {
	Header
	kernel.DevState
	Files  []File
	Owners []Owner // of all files, in their order
	Dirs   []Dir
	Pins   []Pin
	Sums   []uint64 // of all pins, in their order
}

// Header is the start of a State.
type Header struct {
	Magic              uint64
	Version            uint32
	DevMajor, DevMinor uint32
	LastFile, LastDir  uint64 // the highest handle numbers so far
}

// ClientFile is a client.HandleState. Ino is 0 if there is no handle.
type ClientFile struct {
	Ino                      cfs.Ino
	Flags                    uint32
	OpenedNS                 int64
	Before, Reported, Synced uint64
}

// File is an open file.
type File struct {
	Handle            uint64
	File, Other       ClientFile
	OpenedNS, NamesNS int64
	Flags             uint32
	Owners            uint32
	Mode              kernel.IOMode
	Write, Unlocking  bool
}

// Owner is an owner that has set locks through a handle.
type Owner struct {
	Owner uint64
	Flock bool
}

// Dir is an open directory. The kernel keeps its position.
type Dir struct {
	Handle  uint64
	Ino     cfs.Ino
	NamesNS int64
}

// Pin is an inode that has a backing file. See package passthrough.
type Pin struct {
	Key                                       filecache.Key
	Writer                                    ClientFile
	OpenedNS, LocalSinceNS, FloorNS, PushedNS int64
	Seed                                      uint64
	Sums                                      uint32
	BackingID                                 int32
	Changed, Detached, Capable, Closed        bool
	Shadow, Written                           bool
}

// ClientFileOf returns the record of a *client.File, or the zero record for any other value.
func ClientFileOf(f any) ClientFile {
	open, ok := f.(*client.File)
	if !ok {
		return ClientFile{}
	}
	s := open.State()
	return ClientFile{s.Ino, uint32(s.Flags), s.OpenedNS, s.Before, s.Reported, s.Synced}
}

// LostFile returns the record of a lost handle's file.
func LostFile(ino cfs.Ino) ClientFile { return ClientFile{Ino: ino, OpenedNS: lostOpenedNS} }

func (r ClientFile) state() client.HandleState {
	return client.HandleState{
		Ino: r.Ino, Flags: int(r.Flags), OpenedNS: r.OpenedNS,
		Before: r.Before, Reported: r.Reported, Synced: r.Synced,
	}
}

// UnixNS converts a time for a record. The zero time becomes 0.
func UnixNS(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

// TimeOf is the inverse of UnixNS.
func TimeOf(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns)
}

// Encode returns the encoding of s.
func (s *State) Encode() []byte {
	s.Magic, s.Version = magic, version
	b := appendFixed(nil, s.Header)
	b = appendSection(appendSection(b, s.InitRequest), s.InitReply)
	b = appendSection(appendSection(b, s.Files), s.Owners)
	b = appendSection(b, s.Dirs)
	b = appendSection(appendSection(b, s.Pins), s.Sums)
	return appendSection(b, s.Locks)
}

func appendFixed(b []byte, v any) []byte {
	b, _ = binary.Append(b, binary.LittleEndian, v) // It fails only for types of variable size.
	return b
}

func appendSection[T any](b []byte, records []T) []byte {
	return appendFixed(binary.LittleEndian.AppendUint32(b, uint32(len(records))), records)
}

// sectionReader decodes sections until the first error.
type sectionReader struct {
	rest []byte
	err  error
}

func (r *sectionReader) readSection[T any](name string, limit int) []T {
	if r.err != nil {
		return nil
	}
	if len(r.rest) < 4 {
		r.err = fmt.Errorf("truncated before the %s", name)
		return nil
	}
	count, body := uint64(binary.LittleEndian.Uint32(r.rest)), r.rest[4:]
	size := count * uint64(binary.Size(*new(T)))
	switch {
	case count > uint64(limit):
		r.err = fmt.Errorf("too many %s: %d (limit %d)", name, count, limit)
		return nil
	case size > uint64(len(body)):
		r.err = fmt.Errorf("truncated in the %s", name)
		return nil
	}
	records := make([]T, count)
	_, r.err = binary.Decode(body, binary.LittleEndian, records)
	r.rest = body[size:]
	return records
}

// Decode decodes and validates a state.
func Decode(b []byte) (*State, error) {
	s := &State{}
	n, err := binary.Decode(b, binary.LittleEndian, &s.Header)
	if err != nil || s.Magic != magic {
		return nil, cfs.Errorf(stateOp, cfs.Invalid, "invalid header")
	}
	if s.Version != version {
		return nil, cfs.Errorf(stateOp, cfs.Unsupported, "has version %d, but this program reads version %d",
			s.Version, version)
	}
	r := &sectionReader{rest: b[n:]}
	s.InitRequest = r.readSection[byte]("bytes of the INIT request", maxInitBytes)
	s.InitReply = r.readSection[byte]("bytes of the INIT reply", maxInitBytes)
	s.Files = r.readSection[File]("open files", MaxHandles)
	s.Owners = r.readSection[Owner]("lock owners", maxLockOwners)
	s.Dirs = r.readSection[Dir]("open directories", MaxHandles)
	s.Pins = r.readSection[Pin]("passthrough files", MaxPins)
	s.Sums = r.readSection[uint64]("block hashes", maxSums)
	s.Locks = r.readSection[[kernel.LockRequestBytes]byte]("lock requests", maxDeferredLocks)
	if err = r.err; err == nil && len(r.rest) > 0 {
		err = fmt.Errorf("%d trailing bytes", len(r.rest))
	}
	if err == nil {
		err = errors.Join(s.Validate(), s.checkHandles())
	}
	if err != nil {
		return nil, cfs.E(stateOp, cfs.Invalid, err)
	}
	return s, nil
}

// checkHandles checks the references between records.
func (s *State) checkHandles() error {
	var owners, sums uint64
	pinned := map[cfs.Ino]bool{}
	for _, p := range s.Pins {
		if pinned[p.Key.Ino] || p.Key.SizeBytes > cfs.MaxFileSize || p.Sums > 0 && !p.Written {
			return fmt.Errorf("invalid passthrough file for inode %d", uint64(p.Key.Ino))
		}
		pinned[p.Key.Ino] = true
		sums += uint64(p.Sums)
	}
	seen := map[uint64]bool{}
	for _, f := range s.Files {
		badMode := f.Mode > kernel.IODirect || f.Mode.Backed() && !pinned[f.File.Ino]
		if seen[f.Handle] || f.Handle > s.LastFile || f.File.Ino == 0 || badMode {
			return fmt.Errorf("invalid file handle %d", f.Handle)
		}
		seen[f.Handle] = true
		owners += uint64(f.Owners)
	}
	clear(seen)
	for _, d := range s.Dirs {
		if seen[d.Handle] || d.Handle > s.LastDir {
			return fmt.Errorf("invalid directory handle %d", d.Handle)
		}
		seen[d.Handle] = true
	}
	if owners != uint64(len(s.Owners)) || sums != uint64(len(s.Sums)) {
		return errors.New("the lock owners or block hashes do not match their files")
	}
	return nil
}

// descriptors returns the number of descriptors that accompany the state.
func (s *State) descriptors() int {
	n := 1 + len(s.Pins)
	for _, p := range s.Pins {
		if p.Shadow {
			n++
		}
	}
	return n
}
