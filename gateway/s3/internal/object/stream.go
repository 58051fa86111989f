package object

import (
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"hash"
	"io"
	"sync"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/vfs"
)

// The sizes of transfer buffers. A download holds one buffer and an upload at most two, whatever
// the size of the object.
const (
	smallBufferBytes = 64 << 10
	largeBufferBytes = 1 << 20
)

type bufferPool struct {
	small, large sync.Pool
	largeLeft    atomic.Int64 // the number of large buffers that may still be taken
}

// get returns a buffer for a transfer of n bytes.
func (p *bufferPool) get(n int64) *[]byte {
	pool, size := &p.large, largeBufferBytes
	if n < smallBufferBytes || !p.takeLarge() {
		pool, size = &p.small, smallBufferBytes
	}
	if buf, ok := pool.Get().(*[]byte); ok {
		return buf
	}
	return new(make([]byte, size))
}

func (p *bufferPool) takeLarge() bool {
	if p.largeLeft.Add(-1) >= 0 {
		return true
	}
	p.largeLeft.Add(1)
	return false
}

func (p *bufferPool) put(buf *[]byte) {
	if len(*buf) == smallBufferBytes {
		p.small.Put(buf)
	} else {
		p.large.Put(buf)
		p.largeLeft.Add(1)
	}
}

// hasher computes an ETag and some checksums of a stream.
type hasher struct {
	etag      hash.Hash
	sums      map[checksum.Algorithm]hash.Hash
	sizeBytes uint64
	running   sync.WaitGroup
}

// newHasher returns a hasher for algorithms, of which it skips empty ones.
func newHasher(algorithms ...checksum.Algorithm) *hasher {
	h := &hasher{etag: md5.New(), sums: map[checksum.Algorithm]hash.Hash{}}
	for _, a := range algorithms {
		if sum := checksum.NewHash(a); sum != nil {
			h.sums[a] = sum
		}
	}
	return h
}

// add hashes p. If p is large, each hash runs in the background, and the caller must not change p
// until the next call of add or wait returns.
func (h *hasher) add(p []byte) {
	h.wait()
	h.sizeBytes += uint64(len(p))
	write := func(to hash.Hash) {
		if len(p) < smallBufferBytes {
			to.Write(p)
		} else {
			h.running.Go(func() { to.Write(p) })
		}
	}
	write(h.etag)
	for _, sum := range h.sums {
		write(sum)
	}
}

func (h *hasher) wait() { h.running.Wait() }

// sum returns a checksum, which is zero if the hasher was not made for the algorithm.
func (h *hasher) sum(a checksum.Algorithm) checksum.Sum {
	if h.sums[a] == nil {
		return checksum.Sum{}
	}
	return checksum.Of(a, h.sums[a])
}

func (h *hasher) digest(a checksum.Algorithm) keyspace.Digest {
	return keyspace.Digest{SizeBytes: h.sizeBytes, ETag: fmt.Sprintf(`"%x"`, h.etag.Sum(nil)), Checksum: h.sum(a)}
}

// pump reads r to its end and passes the data to h and then to consume. With two buffers, one piece
// is hashed while it is consumed and the next one is read. expectedBytes only selects the buffers.
func (s *Store) pump(ctx context.Context, r io.Reader, expectedBytes int64, h *hasher, consume func(p []byte, off uint64) error) error {
	contact.EndStep(ctx) // A transfer does not count towards the admission of changes.
	var buffers [2]*[]byte
	defer func() {
		h.wait()
		for _, buf := range buffers {
			if buf != nil {
				s.buffers.put(buf)
			}
		}
	}()
	for i := 0; ; i ^= 1 {
		if buffers[i] == nil {
			buffers[i] = s.buffers.get(expectedBytes)
		}
		// io.ReadFull would drop an error that comes with the last bytes, as a bad signature does.
		buf, n, readErr := *buffers[i], 0, error(nil)
		for n < len(buf) && readErr == nil {
			var count int
			count, readErr = r.Read(buf[n:])
			n += count
		}
		if readErr != nil && readErr != io.EOF {
			return readErr
		}
		off := h.sizeBytes
		h.add(buf[:n])
		if err := consume(buf[:n], off); err != nil || readErr == io.EOF {
			return err
		}
	}
}

// payload is the body of a request, with what its headers say about it.
type payload struct {
	body      io.Reader
	sizeBytes int64
	// checksum may lack the value, if that comes in a trailer, which the body's reader verifies.
	checksum checksum.Sum
}

// newPayload describes the body of request, which points to a struct with checksum fields.
func newPayload(request any, body io.Reader, length *int64, a checksum.Algorithm) payload {
	p := payload{body: body, sizeBytes: aws.ToInt64(length), checksum: checksum.Sum{Algorithm: a}}
	if sums := checksum.Fields(request); len(sums) > 0 {
		p.checksum = sums[0]
	}
	return p
}

// receive hashes a payload with h, writes it to dst, and verifies its length and checksum. dst may
// be nil if the payload is declared to be empty.
func (s *Store) receive(ctx context.Context, p payload, h *hasher, dst *vfs.File) error {
	return s.receiveInto(ctx, p, h, func(data []byte, off uint64) error { return s.writeTo(ctx, dst, data, off) })
}

func (s *Store) writeTo(ctx context.Context, dst *vfs.File, data []byte, off uint64) error {
	return s.completions.outlast(ctx, func() error {
		_, err := dst.WriteAt(ctx, data, off)
		return err
	})
}

// receiveInto is receive for any destination.
func (s *Store) receiveInto(ctx context.Context, p payload, h *hasher, write func(data []byte, off uint64) error) error {
	err := s.pump(ctx, p.body, p.sizeBytes, h, func(data []byte, off uint64) error {
		if int64(off)+int64(len(data)) > p.sizeBytes {
			return s3err.GetAPIError(s3err.ErrContentLengthMismatch)
		}
		if len(data) == 0 {
			return nil
		}
		return write(data, off)
	})
	if received := optionsOf(ctx).Received; received != nil && err == nil {
		received()
	}
	// A form's file has its own terminator, and its length is only an estimate.
	_, isForm := p.body.(*utils.ContentLengthRangeReader)
	switch want := p.checksum; {
	case errors.Is(err, io.ErrUnexpectedEOF) || err == nil && int64(h.sizeBytes) < p.sizeBytes && !isForm:
		return s3err.GetAPIError(s3err.ErrIncompleteBody)
	case err == nil && want.Value != "" && want.Value != h.sum(want.Algorithm).Value:
		return s3err.GetChecksumBadDigestErr(want.Algorithm)
	}
	return err
}
