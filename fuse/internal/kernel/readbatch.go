package kernel

import (
	"encoding/binary"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// maxBatchedRead is the largest READ that goes to a ReadBatcher. Larger ones are cheaper in threads
// of their own, which receive straight into the reply.
const maxBatchedRead = 64 << 10

// ReadBatcher is a FileSystem that can serve many small READs from one thread.
type ReadBatcher interface {
	// BeginRead starts a READ into buf without blocking. If it returns nil, the READ is served like
	// any other request.
	BeginRead(in gofuse.ReadIn, buf []byte) Read
	// NewReadBatch is called only after BeginRead has returned a batchable Read.
	NewReadBatch(ReadLoop) ReadBatch
}

// Read is a READ that has begun.
type Read interface {
	// Batchable reports whether a ReadBatch can fetch its data.
	Batchable() bool
	// Ready reports whether Finish returns at once.
	Ready() bool
	// Finish returns the size of the reply's data. It is called once. An INTERRUPT closes interrupt.
	Finish(interrupt <-chan struct{}) (int, gofuse.Status)
}

// ReadBatch fetches the data of Reads without blocking. Its loop makes one call at a time.
type ReadBatch interface {
	// Add queues a batchable Read, which the batch holds until it calls Done with the tag.
	Add(r Read, tag uint32)
	// Send is called before the loop waits for events.
	Send()
	// Handle handles the event of a token. Tokens are below 1<<30.
	Handle(token uint32)
	// Close is called when the batch holds no Read.
	Close()
}

// ReadLoop is the event loop of a ReadBatch.
type ReadLoop interface {
	// Wake makes the loop call Handle with a token. Any goroutine may call it.
	Wake(token uint32)
	// Watch makes the loop call Handle with a token once, when the socket is readable.
	Watch(socket int, token uint32)
	// Done returns a Read, which may or may not be ready.
	Done(tag uint32)
}

// Layout of struct fuse_read_in.
const (
	readSizeAt  = 16
	readFlagsAt = 20
	readInBytes = 40
)

// readBytes returns the size of a READ, or 0 for another request. body follows the header.
func readBytes(opcode uint32, body []byte) uint32 {
	if opcode != opRead || len(body) < readInBytes {
		return 0
	}
	return binary.LittleEndian.Uint32(body[readSizeAt:])
}

func isSmallRead(opcode uint32, body []byte) bool {
	n := readBytes(opcode, body)
	return n > 0 && n <= maxBatchedRead
}

func (e *uringEntry) isSmallRead() bool { return isSmallRead(e.op, e.in[1]) }

// isLargeReadAhead reports whether the request is a large READ for the page cache. The reader does
// not wait for it, and needs its CPU to copy earlier pages.
func (e *uringEntry) isLargeReadAhead() bool {
	return readBytes(e.op, e.in[1]) >= 256<<10 && binary.LittleEndian.Uint32(e.in[1][readFlagsAt:])&gofuse.READ_LOCKOWNER == 0
}

// decodeRead decodes a READ from its header and its body.
func decodeRead(head, body []byte) (in gofuse.ReadIn) {
	le := binary.LittleEndian
	in.Opcode, in.Unique, in.NodeId = opRead, uniqueOf(head), le.Uint64(head[nodeAt:])
	in.Uid, in.Gid, in.Pid = le.Uint32(head[24:]), le.Uint32(head[28:]), le.Uint32(head[32:])
	in.Fh, in.Offset, in.Size = le.Uint64(body), le.Uint64(body[8:]), le.Uint32(body[readSizeAt:])
	in.ReadFlags, in.LockOwner, in.Flags = le.Uint32(body[readFlagsAt:]), le.Uint64(body[24:]), le.Uint32(body[32:])
	return in
}

// finishRead puts the reply to the entry's Read into the entry.
func (e *uringEntry) finishRead(interrupt <-chan struct{}) {
	e.read, e.replyBytes = nil, putRead(e.head, e.unique, e.read, interrupt)
}

// putRead finishes a Read and writes the header of its reply. It returns the reply's length.
func putRead(head []byte, unique uint64, r Read, interrupt <-chan struct{}) int {
	n, status := r.Finish(interrupt)
	size := putError(head, unique, unix.Errno(status))
	if status.Ok() {
		size += n
		binary.LittleEndian.PutUint32(head, uint32(size))
	}
	return size
}
