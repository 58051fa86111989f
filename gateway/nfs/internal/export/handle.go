package export

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash"
	"net/netip"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
)

// Kind is the first byte of a file handle.
type Kind byte

// The kinds of file handles.
const (
	KindFile       Kind = 1 // a file or directory of an export
	KindPseudo     Kind = 2 // an NFSv4 directory above the exports
	KindCapability Kind = 3 // a file in a pNFS layout
)

// A handle is a kind, three zero bytes, a body and a MAC of all three.
const (
	MaxHandle = 64 // bytes, the limit of NFSv3
	MaxBody   = MaxHandle - headerBytes - macBytes

	headerBytes = 4
	macBytes    = 16
	minKeyBytes = 16
)

// The errors of Resolve.
var (
	// ErrBadHandle means that no gateway of this cluster has issued the handle.
	ErrBadHandle = errors.New("invalid file handle")
	// ErrNotExported means that this gateway does not have the handle's export.
	ErrNotExported = errors.New("the file handle's directory is not exported")
	// ErrNotAdmitted means that the handle's export does not admit the client.
	ErrNotAdmitted = errors.New("the export does not admit this client")
)

// Object is a file or directory of an export.
type Object struct {
	*Export
	Ino cfs.Ino
}

// AppendHandle appends the handle of an inode to dst. The inode must have been reached through e.
func (e *Export) AppendHandle(dst []byte, ino cfs.Ino) []byte {
	var body [16]byte
	binary.BigEndian.PutUint64(body[:], uint64(e.FS.Root()))
	binary.BigEndian.PutUint64(body[8:], uint64(ino))
	return e.table.Seal(dst, KindFile, body[:])
}

// Resolve returns the object of a KindFile handle. It does not check that the inode still exists.
// With ErrNotExported and ErrNotAdmitted, the object has an inode number but no export.
func (t *Table) Resolve(handle []byte, from netip.AddrPort) (Object, error) {
	body, ok := t.Unseal(KindFile, handle)
	if !ok || len(body) != 16 {
		return Object{}, ErrBadHandle
	}
	e, err := t.ByRoot(cfs.Ino(binary.BigEndian.Uint64(body)), from)
	return Object{e, cfs.Ino(binary.BigEndian.Uint64(body[8:]))}, err
}

// ByRoot returns the export of a directory that admits the client.
func (t *Table) ByRoot(root cfs.Ino, from netip.AddrPort) (*Export, error) {
	err := ErrNotExported
	for _, e := range t.exports {
		if e.FS.Root() != root {
			continue
		}
		if e.Admits(from) {
			return e, nil
		}
		err = ErrNotAdmitted
	}
	return nil, err
}

// Seal appends an authenticated handle to dst. body has at most MaxBody bytes.
func (t *Table) Seal(dst []byte, kind Kind, body []byte) []byte {
	start := len(dst)
	dst = append(append(dst, byte(kind), 0, 0, 0), body...)
	mac := t.signer.sum(dst[start:])
	return append(dst, mac[:]...)
}

// Unseal returns the body of a handle, and whether it is an authentic one of that kind.
func (t *Table) Unseal(kind Kind, handle []byte) (body []byte, ok bool) {
	end := len(handle) - macBytes
	if end < headerBytes || len(handle) > MaxHandle || Kind(handle[0]) != kind {
		return nil, false
	}
	if mac := t.signer.sum(handle[:end]); !hmac.Equal(mac[:], handle[end:]) {
		return nil, false
	}
	return handle[headerBytes:end], true
}

// signer computes truncated HMAC-SHA256 values without allocating.
type signer struct{ pool sync.Pool }

type macState struct {
	hash hash.Hash
	buf  [MaxHandle]byte
}

func newSigner(key []byte) *signer {
	key = slices.Clone(key)
	return &signer{sync.Pool{New: func() any { return &macState{hash: hmac.New(sha256.New, key)} }}}
}

func (s *signer) sum(message []byte) [macBytes]byte {
	m := s.pool.Get().(*macState)
	defer s.pool.Put(m)
	m.hash.Reset()
	m.hash.Write(append(m.buf[:0], message...)) // The copy keeps message on the caller's stack.
	return [macBytes]byte(m.hash.Sum(m.buf[:0]))
}
