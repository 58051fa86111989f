package kv

import (
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctr"
	"github.com/claudefs/claudefs/internal/masterkey"
)

// An encrypted file starts with a header: the magic, the master key's fingerprint, a random salt
// and the CRC32C of those. The rest is AES-256-CTR under a key derived from the salt. Pebble writes
// each file once, from start to end, so no part of a key stream is used twice.
const (
	fileMagic       = "CFSENC1\n"
	fileSaltAt      = len(fileMagic) + masterkey.FingerprintBytes
	fileCRCAt       = fileSaltAt + 32
	fileHeaderBytes = fileCRCAt + 4
	filePurpose     = "state file"
)

type fileHeader [fileHeaderBytes]byte

func newFileHeader(key masterkey.Fingerprint) *fileHeader {
	var h fileHeader
	copy(h[:], fileMagic)
	copy(h[len(fileMagic):], key[:])
	rand.Read(h.salt()) // It never fails.
	binary.LittleEndian.PutUint32(h[fileCRCAt:], h.checksum())
	return &h
}

// readFileHeader returns nil if a crash has left the file without a header.
func readFileHeader(f io.ReaderAt) (*fileHeader, error) {
	var h fileHeader
	_, err := f.ReadAt(h[:], 0)
	switch {
	case errors.Is(err, io.EOF), err == nil && h == fileHeader{}:
		return nil, nil
	case err != nil:
		return nil, err
	}
	return &h, nil
}

func (h *fileHeader) checksum() uint32 {
	return crc32.Checksum(h[:fileCRCAt], crc32.MakeTable(crc32.Castagnoli))
}

func (h *fileHeader) hasMagic() bool { return string(h[:len(fileMagic)]) == fileMagic }

func (h *fileHeader) valid() bool {
	return h.hasMagic() && binary.LittleEndian.Uint32(h[fileCRCAt:]) == h.checksum()
}

func (h *fileHeader) key() masterkey.Fingerprint { return masterkey.Fingerprint(h[len(fileMagic):]) }

func (h *fileHeader) salt() []byte { return h[fileSaltAt:fileCRCAt] }

func errBadHeader(name string) error {
	return cfs.Errorf("read "+name, cfs.Corrupt, "invalid encryption header at offset 0")
}

// encryptedFS encrypts the files that it creates with the current key. Sizes and offsets exclude
// the header.
type encryptedFS struct {
	vfs.FS
	keys *masterkey.Ring
}

// withKeys returns fs itself if keys is nil.
func withKeys(fs vfs.FS, keys *masterkey.Ring) vfs.FS {
	if keys == nil {
		return fs
	}
	return encryptedFS{fs, keys}
}

func (fs encryptedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	key := fs.keys.Current()
	h := newFileHeader(key.Fingerprint())
	return &encryptedFile{File: f, block: key.Block(filePurpose, h.salt()), unwritten: h[:]}, nil
}

// ReuseForWrite does not reuse the file, because overwriting it would reuse its key stream.
func (fs encryptedFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := fs.Remove(oldname); err != nil {
		return nil, err
	}
	return fs.Create(newname, category)
}

func (encryptedFS) OpenReadWrite(string, vfs.DiskWriteCategory, ...vfs.OpenOption) (vfs.File, error) {
	return nil, vfs.ErrUnsupported
}

func (fs encryptedFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	block, err := fs.cipherOf(name, f)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &encryptedFile{File: f, block: block}, nil
}

// cipherOf returns nil for a file without a header, which reads as empty.
func (fs encryptedFS) cipherOf(name string, f vfs.File) (cipher.Block, error) {
	h, err := readFileHeader(f)
	if h == nil {
		return nil, err
	}
	if !h.valid() {
		return nil, errBadHeader(name)
	}
	key, err := fs.keys.Find(h.key())
	if err != nil {
		return nil, cfs.E("read "+name, cfs.Denied, err)
	}
	return key.Block(filePurpose, h.salt()), nil
}

func (fs encryptedFS) Stat(name string) (vfs.FileInfo, error) { return withoutHeader(fs.FS.Stat(name)) }

type encryptedInfo struct{ vfs.FileInfo }

func (i encryptedInfo) Size() int64 { return max(0, i.FileInfo.Size()-int64(fileHeaderBytes)) }

func withoutHeader(info vfs.FileInfo, err error) (vfs.FileInfo, error) {
	if err != nil {
		return nil, err
	}
	return encryptedInfo{info}, nil
}

// encryptedFile is open either for reading or for appending.
type encryptedFile struct {
	vfs.File
	block     cipher.Block // nil if the file has no header
	pos       int64        // of Read or Write
	unwritten []byte       // the header, until the first Write
	buf       []byte
	err       error // of the first failed Write
}

// Write fails for good after an error, because a retry could reuse a part of the key stream.
func (f *encryptedFile) Write(p []byte) (int, error) {
	if f.err != nil {
		return 0, f.err
	}
	f.buf = append(append(f.buf[:0], f.unwritten...), p...)
	data := f.buf[len(f.unwritten):]
	ctr.XOR(f.block, data, data, uint64(f.pos))
	if _, f.err = f.File.Write(f.buf); f.err != nil {
		return 0, f.err
	}
	f.pos, f.unwritten = f.pos+int64(len(p)), nil
	return len(p), nil
}

func (f *encryptedFile) WriteAt([]byte, int64) (int, error) { return 0, vfs.ErrUnsupported }

func (f *encryptedFile) ReadAt(p []byte, off int64) (int, error) {
	if f.block == nil {
		return 0, io.EOF
	}
	n, err := f.File.ReadAt(p, off+int64(fileHeaderBytes))
	ctr.XOR(f.block, p[:n], p[:n], uint64(off))
	return n, err
}

func (f *encryptedFile) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.pos)
	if f.pos += int64(n); n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

func (f *encryptedFile) Stat() (vfs.FileInfo, error) { return withoutHeader(f.File.Stat()) }

func (f *encryptedFile) SyncTo(length int64) (bool, error) {
	return f.File.SyncTo(length + int64(fileHeaderBytes))
}
