package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
)

// lengthBytes is the size of the little-endian length that precedes the content in a copy.
const lengthBytes = 4

// reservedFile is a hintFile that can be written while its disk is full. Its content is kept in two
// copies of a fixed size, PATH.0 and PATH.1. They are overwritten in place, one after the other, so
// a crash damages at most one. The content needs its own checksum.
//
// Releases up to 0.6.0 stored the bare content at PATH.
type reservedFile struct {
	path     hintFile
	capacity int // the most bytes of content
	intact   int // the copy that a write must not touch first
}

func (f *reservedFile) copyAt(i int) hintFile { return hintFile(fmt.Sprint(f.path, ".", i)) }

// read returns the content of the first copy that isValid accepts. It returns nil if nothing is
// stored, and an error if no copy is usable.
func (f *reservedFile) read(isValid func([]byte) bool) ([]byte, error) {
	if f.path == "" {
		return nil, nil
	}
	// A write removes the file of an older release, so one that exists is newer than the copies.
	content, found, failure := f.path.read()
	if isValid(content) {
		return content, nil
	}
	if !found {
		failure = nil
	}
	for i := range 2 {
		b, exists, err := f.copyAt(i).read()
		if content, ok := unframe(b); ok && (len(content) == 0 || isValid(content)) {
			f.intact = i
			return content, nil
		}
		if exists {
			// A crash can leave a copy empty just after its creation.
			found, failure = found || len(b) > 0, errors.Join(failure, err)
		}
	}
	if found && failure == nil {
		failure = errors.New("invalid length or checksum")
	}
	return nil, failure
}

func unframe(b []byte) (content []byte, ok bool) {
	if len(b) < lengthBytes {
		return nil, false
	}
	n, rest := binary.LittleEndian.Uint32(b), b[lengthBytes:]
	if uint64(n) > uint64(len(rest)) {
		return nil, false
	}
	return rest[:n], true
}

// write replaces the content. The first call for a path reserves the space.
func (f *reservedFile) write(content []byte) error {
	if f.path == "" {
		return nil
	}
	framed := append(binary.LittleEndian.AppendUint32(nil, uint32(len(content))), content...)
	for range 2 {
		// An earlier crash or error may have damaged the other copy, so that one is repaired first.
		other := 1 - f.intact
		if err := f.overwrite(string(f.copyAt(other)), framed); err != nil {
			return err
		}
		f.intact = other
	}
	return f.path.write(nil)
}

func (f *reservedFile) overwrite(path string, framed []byte) (err error) {
	dir := filepath.Dir(path)
	if err := hostfs.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	file, err := hostfs.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if size := lengthBytes + f.capacity; info.Size() < int64(size) {
		framed = append(framed, make([]byte, size-len(framed))...)
		if err := durable.SyncDir(dir); err != nil {
			return err
		}
	}
	if _, err := file.WriteAt(framed, 0); err != nil {
		return err
	}
	return hostfs.SyncData(file)
}
