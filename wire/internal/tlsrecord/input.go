package tlsrecord

import (
	"cmp"
	"crypto/tls"
	"encoding/binary"
	"io"
	"sync"
)

// bulkPool is shared, so that an idle connection holds no large buffer.
var bulkPool = sync.OnceValue(func() *sync.Pool {
	return &sync.Pool{New: func() any { return new([bulkBytes]byte) }}
})

func takeBulk() *[bulkBytes]byte    { return bulkPool().Get().(*[bulkBytes]byte) }
func returnBulk(b *[bulkBytes]byte) { bulkPool().Put(b) }

// errNotTLS means that a header cannot be that of a record.
var errNotTLS = tls.RecordHeaderError{Msg: "invalid record header"}

// input splits the bytes of a socket into records.
type input struct {
	unread []byte
	own    []byte
	bulk   *[bulkBytes]byte // replaces own during a large transfer
}

// next returns a record with its header, which is valid until the next call. large means that many
// records are expected.
func (in *input) next(socket io.Reader, large bool) ([]byte, error) {
	for {
		size := headerBytes
		if b := in.unread; len(b) >= headerBytes {
			if size += int(binary.BigEndian.Uint16(b[3:])); b[1] != 3 || size > headerBytes+maxCiphertext {
				return nil, errNotTLS
			}
			if len(b) >= size {
				in.unread = b[size:]
				return b[:size:size], nil
			}
		}
		buf := in.buffer(size, large)
		have := copy(buf, in.unread)
		in.unread = buf[:have]
		n, err := socket.Read(buf[have:])
		if in.unread = buf[:have+n]; n > 0 {
			continue
		}
		if err == io.EOF && have > 0 {
			err = io.ErrUnexpectedEOF
		}
		return nil, cmp.Or(err, io.ErrNoProgress)
	}
}

// buffer returns the memory for the next read, which has room for size bytes.
func (in *input) buffer(size int, large bool) []byte {
	switch {
	case in.bulk == nil && (large || size > maxPlaintext):
		in.bulk = takeBulk()
	case in.bulk != nil && !large && len(in.unread) == 0:
		returnBulk(in.bulk)
		in.bulk = nil
	}
	if in.bulk != nil {
		return in.bulk[:]
	}
	if len(in.own) < size {
		in.own = make([]byte, max(idleBytes, 2*size))
	}
	return in.own
}
