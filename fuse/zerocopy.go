package fuse

import (
	"context"
	"encoding/binary"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/iopath"
)

// In a zero-copy READ (Linux 7.3), the kernel lends the request's pages to the thread's ring, and
// the daemon fills them straight from the stripe cache. The mode is chosen for each handle, and
// pays off only for O_DIRECT. It requires that all other requests of the queue take their payload
// buffers from a pool. The pool is not registered with io_uring, which would pin all of it.

// Of linux/fuse.h.
const (
	cmdAddQueue   = 3      // FUSE_IO_URING_CMD_ADD_QUEUE
	cmdAddBufPool = 4      // FUSE_IO_URING_CMD_ADD_BUFPOOL
	flagZeroCopy  = 1      // FUSE_URING_ZERO_COPY and FUSE_URING_ENT_ZERO_COPY
	openZeroCopy  = 1 << 8 // FOPEN_IO_URING_ZERO_COPY
	entryFlagsAt  = 256    // fuse_uring_ent_in_out.flags
	poolOffsetAt  = 276    // fuse_uring_ent_in_out.offset
	commandArgAt  = 24     // the union in fuse_uring_cmd_req
)

const (
	// maxSlots bounds the entries of a thread in a zero-copy queue.
	maxSlots = 4 * maxLockWaits
	// minSendBytes is the smallest READ that is worth sending from the stripe cache.
	minSendBytes = 64 << 10
)

// sender is a file that can pass cached data to a function; see client.File.ReadOrSend.
type sender interface {
	ReadOrSend(ctx context.Context, p []byte, off uint64, send func([]byte) bool) (n int, sent bool, err error)
}

// readSink is the destination of a zero-copy READ.
type readSink struct {
	send func([]byte) bool
	sent bool
}

// readOrSend reads into buf, unless it can send the data to the request's pages.
func readOrSend(r *request, f file, in *gofuse.ReadIn, buf []byte) (n int, err error) {
	found, _ := r.fs.sinks.Load(in.Unique)
	sink, _ := found.(*readSink)
	if f, ok := f.(sender); ok && sink != nil {
		n, sink.sent, err = f.ReadOrSend(r, buf, in.Offset, sink.send)
		return n, err
	}
	return f.Read(r, buf, in.Offset)
}

// setUpZeroCopy prepares the thread for zero-copy READs if the kernel allows them.
func (s *uringServer) setUpZeroCopy() (err error) {
	// The size of the kernel's pool buffers lies between these two, and must be known exactly.
	if s.q.u.payloadBytes != s.q.u.maxWrite {
		return nil
	}
	s.q.probe.Do(func() { err = s.addPool() })
	if err == nil && s.q.pool.mem != nil {
		s.slots, err = iopath.NewSlots(s.loop, maxSlots)
	}
	return err
}

// addPool creates the queue in zero-copy mode. An older kernel refuses that, and so does any
// without CAP_SYS_ADMIN. The first entry then creates an ordinary queue.
func (s *uringServer) addPool() error {
	u := s.q.u
	c := iopath.FileCommand{Op: cmdAddQueue}
	putCommand(&c, 0, s.q.id)
	c.Own[0] = flagZeroCopy
	pool, err := newPayloadArena(u.depth, maxLockWaits, u.payloadBytes)
	if err == nil {
		err = s.loop.Do(c)
	}
	if err != nil {
		pool.free()
		u.log.Debug("zero-copy reads are unavailable", "queue", s.q.id, "err", err)
		return nil
	}
	s.q.pool = pool
	u.fs.zeroCopy.Store(true)
	c.Op, c.Own[0] = cmdAddBufPool, 0
	binary.LittleEndian.PutUint64(c.Own[commandArgAt:], iopath.Address(pool.mem))
	binary.LittleEndian.PutUint32(c.Own[commandArgAt+8:], uint32((u.depth+maxLockWaits)*u.payloadBytes))
	return s.loop.Do(c)
}

// selectPayload finds the buffer of a new request in a zero-copy queue. A request that has no
// payload in either direction names the pool's first buffer, and does not touch it.
func (s *uringServer) selectPayload(e *uringEntry) {
	if e.zeroCopy = e.head[entryFlagsAt]&flagZeroCopy != 0; e.zeroCopy {
		e.payload = e.own
		return
	}
	i := int(binary.LittleEndian.Uint32(e.head[poolOffsetAt:])) / s.q.pool.bufferBytes
	e.payload, e.spare = s.q.pool.buffer(i), i >= s.q.u.depth
}

// readRange returns the size of the READ in e, and whether it bypasses the page cache.
func (e *uringEntry) readRange() (size int, direct bool) {
	in := e.head[opHeaderAt:] // struct fuse_read_in
	return int(binary.LittleEndian.Uint32(in[16:])), binary.LittleEndian.Uint32(in[20:])&gofuse.READ_LOCKOWNER != 0
}

// handle serves a request on the thread.
func (s *uringServer) handle(e *uringEntry) {
	u := s.q.u
	if size, direct := e.readRange(); e.zeroCopy && direct && size >= minSendBytes {
		sink := &readSink{send: func(p []byte) bool { return s.slots.Fill(uint16(e.tag), p) == nil }}
		u.fs.sinks.Store(e.unique, sink)
		defer func() {
			u.fs.sinks.Delete(e.unique)
			e.zeroCopy = !sink.sent
		}()
	}
	e.answer = u.handle(e.unique, e.in[:], e.head[:outHeaderBytes], e.payload)
}

// fillPages copies the reply of a zero-copy READ to the request's pages.
func (s *uringServer) fillPages(e *uringEntry) {
	n := e.answer - outHeaderBytes
	if size, direct := e.readRange(); !direct { // The page cache needs zeros after EOF.
		clear(e.payload[n:size])
		n = size
	}
	if err := s.slots.Fill(uint16(e.tag), e.payload[:n]); err != nil {
		s.q.u.log.Error("cannot fill the pages of a READ", "queue", s.q.id, "err", err)
		e.answer = putError(e.head, e.unique, unix.EIO)
	}
}
