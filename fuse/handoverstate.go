package fuse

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

// The format of Handover.State, which docs/dev/format/takeover.md describes. A later release reads
// what this one writes: do not change a record without a new version.
const (
	handoverMagic   = 0x5245564f444e4148 // "HANDOVER"
	handoverVersion = 1

	// maxLockOwners bounds the lock owners of all handles.
	maxLockOwners = 4 * maxHandles
	// maxSums bounds the block hashes of all pins: 4 TiB of files under write passthrough.
	maxSums = 1 << 26
	// maxDeferredLocks bounds the lock requests without a reply. Each blocks a thread of a program.
	maxDeferredLocks = 1 << 20
	// maxInitBytes bounds the INIT request, and its reply.
	maxInitBytes = 4096
)

// handoverState is a decoded Handover.State.
type handoverState struct {
	handoverHeader
	kernel.DevState
	files  []fileRecord
	owners []ownerRecord // of all files, in their order
	dirs   []dirRecord
	pins   []pinRecord
	sums   []uint64 // of all pins, in their order
}

type handoverHeader struct {
	Magic              uint64
	Version            uint32
	DevMajor, DevMinor uint32
	LastFile, LastDir  uint64 // the highest handle numbers so far
}

// clientRecord is a client.HandleState. Ino is 0 if there is no handle.
type clientRecord struct {
	Ino                      cfs.Ino
	Flags                    uint32
	OpenedNS                 int64
	Before, Reported, Synced uint64
}

// fileRecord is an openFile.
type fileRecord struct {
	Handle            uint64
	File, Other       clientRecord
	OpenedNS, NamesNS int64
	Flags             uint32
	Owners            uint32
	Mode              ioMode
	Write, Unlocking  bool
}

// ownerRecord is a lockOwner.
type ownerRecord struct {
	Owner uint64
	Flock bool
}

// dirRecord is an openDir. The kernel keeps its position.
type dirRecord struct {
	Handle  uint64
	Ino     cfs.Ino
	NamesNS int64
}

// pinRecord is a pin.
type pinRecord struct {
	Key                                       filecache.Key
	Writer                                    clientRecord
	OpenedNS, LocalSinceNS, FloorNS, PushedNS int64
	Seed                                      uint64
	Sums                                      uint32
	BackingID                                 int32
	Changed, Detached, Capable, Closed        bool
	Shadow, Written                           bool
}

func clientRecordOf(f file) clientRecord {
	if lost, ok := f.(lostFile); ok {
		return clientRecord{Ino: lost.ino, OpenedNS: lostOpenedNS}
	}
	open, ok := f.(*client.File)
	if !ok {
		return clientRecord{}
	}
	s := open.State()
	return clientRecord{s.Ino, uint32(s.Flags), s.OpenedNS, s.Before, s.Reported, s.Synced}
}

func (r clientRecord) state() client.HandleState {
	return client.HandleState{
		Ino: r.Ino, Flags: int(r.Flags), OpenedNS: r.OpenedNS,
		Before: r.Before, Reported: r.Reported, Synced: r.Synced,
	}
}

// unixNS and timeOf convert times, and map the zero time to 0.
func unixNS(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

func timeOf(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns)
}

func (s *handoverState) encode() []byte {
	s.Magic, s.Version = handoverMagic, handoverVersion
	b := appendFixed(nil, s.handoverHeader)
	b = appendSection(appendSection(b, s.InitRequest), s.InitReply)
	b = appendSection(appendSection(b, s.files), s.owners)
	b = appendSection(b, s.dirs)
	b = appendSection(appendSection(b, s.pins), s.sums)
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

func readSection[T any](r *sectionReader, name string, limit int) []T {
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

// decodeHandover decodes and validates a state.
func decodeHandover(b []byte) (*handoverState, error) {
	const op = "state of the mount"
	s := &handoverState{}
	n, err := binary.Decode(b, binary.LittleEndian, &s.handoverHeader)
	if err != nil || s.Magic != handoverMagic {
		return nil, cfs.Errorf(op, cfs.Invalid, "invalid header")
	}
	if s.Version != handoverVersion {
		return nil, cfs.Errorf(op, cfs.Unsupported, "has version %d, but this program reads version %d",
			s.Version, handoverVersion)
	}
	r := &sectionReader{rest: b[n:]}
	s.InitRequest = readSection[byte](r, "bytes of the INIT request", maxInitBytes)
	s.InitReply = readSection[byte](r, "bytes of the INIT reply", maxInitBytes)
	s.files = readSection[fileRecord](r, "open files", maxHandles)
	s.owners = readSection[ownerRecord](r, "lock owners", maxLockOwners)
	s.dirs = readSection[dirRecord](r, "open directories", maxHandles)
	s.pins = readSection[pinRecord](r, "passthrough files", maxPins)
	s.sums = readSection[uint64](r, "block hashes", maxSums)
	s.Locks = readSection[[kernel.LockRequestBytes]byte](r, "lock requests", maxDeferredLocks)
	if err = r.err; err == nil && len(r.rest) > 0 {
		err = fmt.Errorf("%d trailing bytes", len(r.rest))
	}
	if err == nil {
		err = errors.Join(s.Validate(), s.checkHandles())
	}
	if err != nil {
		return nil, cfs.E(op, cfs.Invalid, err)
	}
	return s, nil
}

// checkHandles checks the references between records.
func (s *handoverState) checkHandles() error {
	var owners, sums uint64
	pinned := map[cfs.Ino]bool{}
	for _, p := range s.pins {
		if pinned[p.Key.Ino] || p.Key.SizeBytes > cfs.MaxFileSize || p.Sums > 0 && !p.Written {
			return fmt.Errorf("invalid passthrough file for inode %d", uint64(p.Key.Ino))
		}
		pinned[p.Key.Ino] = true
		sums += uint64(p.Sums)
	}
	seen := map[uint64]bool{}
	for _, f := range s.files {
		needsPin := f.Mode == ioPassed || f.Mode == ioDirect
		badMode := f.Mode > ioDirect || needsPin && !pinned[f.File.Ino]
		if seen[f.Handle] || f.Handle > s.LastFile || f.File.Ino == 0 || badMode {
			return fmt.Errorf("invalid file handle %d", f.Handle)
		}
		seen[f.Handle] = true
		owners += uint64(f.Owners)
	}
	clear(seen)
	for _, d := range s.dirs {
		if seen[d.Handle] || d.Handle > s.LastDir {
			return fmt.Errorf("invalid directory handle %d", d.Handle)
		}
		seen[d.Handle] = true
	}
	if owners != uint64(len(s.owners)) || sums != uint64(len(s.sums)) {
		return errors.New("the lock owners or block hashes do not match their files")
	}
	return nil
}

// descriptors returns the number of descriptors that accompany the state.
func (s *handoverState) descriptors() int {
	n := 1 + len(s.pins)
	for _, p := range s.pins {
		if p.Shadow {
			n++
		}
	}
	return n
}
