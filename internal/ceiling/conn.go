package ceiling

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"

	"golang.org/x/sys/unix"
)

const (
	// BlockBytes is the size of a small operation, and the alignment of direct I/O.
	BlockBytes = 4 << 10
	// shardBytes is the size of a large operation, and the limit of a payload.
	shardBytes = 1 << 20
	// headerBytes is the size of an encoded request.
	headerBytes = 16

	nodeCount      = 3
	devicesPerNode = 2
	dataShards     = 4
	totalShards    = nodeCount * devicesPerNode
)

type opcode byte

// The reply to opRead and opReadBatch is the data. Any other reply is one byte.
const (
	opRead      opcode = iota
	opWrite            // write without a flush
	opWriteSync        // write, then flush the device
	opCommit           // opWriteSync on this node and on at least one follower
	opReadBatch        // the payload has the header of an opRead for each block
	opCount
)

// request is the header of a message to a node. Unless op is opRead, length bytes follow it.
type request struct {
	op     opcode
	device byte
	length uint32
	offset int64
}

func (r request) encode(b []byte) {
	b[0], b[1] = byte(r.op), r.device
	binary.LittleEndian.PutUint32(b[4:], r.length)
	binary.LittleEndian.PutUint64(b[8:], uint64(r.offset))
}

// decodeRequest decodes headerBytes bytes. It rejects a request that is outside the devices.
func decodeRequest(b []byte, deviceBytes int64) (request, error) {
	r := request{opcode(b[0]), b[1], binary.LittleEndian.Uint32(b[4:]), int64(binary.LittleEndian.Uint64(b[8:]))}
	if r.op >= opCount || r.device >= devicesPerNode || r.length > shardBytes || r.offset < 0 || r.offset > deviceBytes-int64(r.length) {
		return request{}, fmt.Errorf("invalid request %+v", r)
	}
	return r, nil
}

// buffer holds one message. The payload is aligned for direct I/O, and the header directly
// precedes it, so that one write sends both.
type buffer []byte

// hugePageBytes is the size of a buffer. In one huge page a shard is a single segment of a disk
// request, as it is on a server. Some disks are much slower with 256 segments.
const hugePageBytes = 2 << 20

// newBuffer returns a buffer of random bytes, which a disk cannot compress.
func newBuffer() (buffer, error) {
	b, err := unix.Mmap(-1, 0, hugePageBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return nil, fmt.Errorf("allocate a buffer: %w", err)
	}
	_ = unix.Madvise(b, unix.MADV_HUGEPAGE) // only a hint
	rand.Read(b[:BlockBytes+shardBytes])    // never fails
	return b, nil
}

func (b buffer) header() []byte          { return b[BlockBytes-headerBytes : BlockBytes] }
func (b buffer) payload(n uint32) []byte { return b[BlockBytes : BlockBytes+n] }
func (b buffer) free() error             { return unix.Munmap(b) }

// send writes r and its payload to w.
func (b buffer) send(w io.Writer, r request) error {
	r.encode(b.header())
	end := uint32(BlockBytes)
	if r.op != opRead {
		end += r.length
	}
	_, err := w.Write(b[BlockBytes-headerBytes : end])
	return err
}

// dial connects to a node. A nil config selects plain TCP.
func dial(ctx context.Context, addr string, config *tls.Config) (net.Conn, error) {
	if config == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	return (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", addr)
}

// disconnected reports whether err only means that the peer has closed the connection.
func disconnected(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, unix.ECONNRESET) || errors.Is(err, unix.EPIPE)
}
