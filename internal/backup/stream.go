package backup

import (
	"bytes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash"
	"io"
)

const (
	// chunkBytes is the plain text in every chunk but the last.
	chunkBytes = 1 << 20
	tagBytes   = 16
	// lastChunk is set in the length of the last chunk.
	lastChunk = 1 << 31
)

// nonce binds a chunk to its position, its length and whether it is the last.
func nonce(number uint64, length uint32) []byte {
	return binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint64(nil, number), length)
}

// Writer produces a backup file. Each write to the underlying writer has at most about 1 MiB.
type Writer struct {
	out    io.Writer
	sum    hash.Hash
	aead   cipher.AEAD
	number uint64
	plain  []byte
	sealed []byte
}

// NewWriter writes the header of a file that is encrypted with key.
func NewWriter(out io.Writer, h Header, key *Key) (*Writer, error) {
	h.MasterKey, h.Fingerprint = key.master, key.fingerprint
	rand.Read(h.Salt[:]) // never fails
	raw := h.encode()
	aead, err := key.aead(raw)
	if err != nil {
		return nil, err
	}
	w := &Writer{out: out, sum: sha256.New(), aead: aead}
	return w, w.emit(raw)
}

func (w *Writer) emit(b []byte) error {
	w.sum.Write(b)
	_, err := w.out.Write(b)
	return err
}

// Write implements io.Writer.
func (w *Writer) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		n := min(len(rest), chunkBytes-len(w.plain))
		w.plain, rest = append(w.plain, rest[:n]...), rest[n:]
		if len(w.plain) == chunkBytes {
			if err := w.seal(0); err != nil {
				return 0, err
			}
		}
	}
	return len(p), nil
}

func (w *Writer) seal(flag uint32) error {
	length := uint32(len(w.plain)) | flag
	w.sealed = binary.LittleEndian.AppendUint32(w.sealed[:0], length)
	w.sealed = w.aead.Seal(w.sealed, nonce(w.number, length), w.plain, nil)
	w.number, w.plain = w.number+1, w.plain[:0]
	return w.emit(w.sealed)
}

// Close writes the last chunk and the checksum.
func (w *Writer) Close() error {
	if err := w.seal(lastChunk); err != nil {
		return err
	}
	return w.emit(w.sum.Sum(nil))
}

// parser reads a file from its start, and sums what it has read.
type parser struct {
	in     io.Reader
	sum    hash.Hash
	offset int64
	buf    []byte
}

// next returns the next n bytes, which are valid until the next call.
func (p *parser) next(n int) ([]byte, error) {
	if cap(p.buf) < n {
		p.buf = make([]byte, n)
	}
	got, err := io.ReadFull(p.in, p.buf[:n])
	if p.offset += int64(got); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, truncated(p.offset)
	}
	p.sum.Write(p.buf[:got])
	return p.buf[:n], err
}

// parse reads the part of a file that follows header. If key is not nil, it passes each chunk to fn
// after authenticating it. Only a nil result shows that fn has seen the whole stream.
func parse(in io.Reader, header []byte, key *Key, fn func([]byte) error) (err error) {
	var aead cipher.AEAD
	if key != nil {
		if aead, err = key.aead(header); err != nil {
			return err
		}
	}
	p := &parser{in: in, sum: sha256.New(), offset: headerBytes}
	p.sum.Write(header)
	for number, last := uint64(0), false; !last; number++ {
		start := p.offset
		b, err := p.next(4)
		if err != nil {
			return err
		}
		length := binary.LittleEndian.Uint32(b)
		size := length &^ lastChunk
		if last = length&lastChunk != 0; size > chunkBytes || last == (size == chunkBytes) {
			return damaged("invalid chunk length at offset %d", start)
		}
		if b, err = p.next(int(size) + tagBytes); err != nil {
			return err
		}
		if aead == nil {
			continue
		}
		if b, err = aead.Open(b[:0], nonce(number, length), b, nil); err != nil {
			return damaged("the chunk at offset %d fails authentication", start)
		}
		if err := fn(b); err != nil {
			return err
		}
	}
	return p.checkEnd()
}

// checkEnd reads the checksum, which must be the end of the file.
func (p *parser) checkEnd() error {
	want := p.sum.Sum(nil)
	got, err := p.next(sha256.Size)
	if err != nil {
		return err
	}
	if !bytes.Equal(got, want) {
		return damaged("its checksum does not match")
	}
	extra, err := io.ReadAll(io.LimitReader(p.in, 1))
	if len(extra) > 0 {
		return damaged("data follows its end at offset %d", p.offset)
	}
	return err
}
