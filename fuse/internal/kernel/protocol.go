package kernel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// Layouts and opcodes of linux/fuse.h.
const (
	inHeaderBytes  = 40 // struct fuse_in_header
	outHeaderBytes = 16 // struct fuse_out_header
	opcodeAt       = 4
	uniqueAt       = 8
	nodeAt         = 16
	interruptBytes = inHeaderBytes + 8  // with struct fuse_interrupt_in
	writeDataAt    = inHeaderBytes + 40 // after struct fuse_write_in

	opForget      = 2
	opRead        = 15
	opGetXattr    = 22
	opListXattr   = 23
	opInit        = 26
	opReadDir     = 28
	opFsyncDir    = 30
	opSetLk       = 32
	opSetLkw      = 33
	opInterrupt   = 36
	opIoctl       = 39
	opNotifyReply = 41
	opBatchForget = 42
	opReadDirPlus = 44
	opSyncFS      = 50
)

const (
	// gofuseBlock exceeds the fixed part of every request and reply.
	gofuseBlock = 4096
	// requestBufferBytes is the smallest buffer that the kernel reads a request into.
	requestBufferBytes = MaxWriteBytes + gofuseBlock
)

func opcodeOf(request []byte) uint32 { return binary.LittleEndian.Uint32(request[opcodeAt:]) }
func uniqueOf(request []byte) uint64 { return binary.LittleEndian.Uint64(request[uniqueAt:]) }

// interruptTarget returns the unique number of the request that an INTERRUPT names. It returns
// false for other requests.
func interruptTarget(request []byte) (unique uint64, ok bool) {
	if opcodeOf(request) != opInterrupt || len(request) < interruptBytes {
		return 0, false
	}
	return binary.LittleEndian.Uint64(request[inHeaderBytes:]), true
}

// replyErrno returns the error in the header of a reply, or 0.
func replyErrno(reply []byte) unix.Errno {
	return unix.Errno(-int32(binary.LittleEndian.Uint32(reply[opcodeAt:])))
}

// replyDataBytes returns the size of the buffer that a request offers for the data of its reply.
func replyDataBytes(request []byte) int {
	at := inHeaderBytes
	switch opcodeOf(request) {
	case opGetXattr, opListXattr: // fuse_getxattr_in.size
	case opRead, opReadDir, opReadDirPlus:
		at += 16 // fuse_read_in.size
	case opIoctl:
		at += 28 // fuse_ioctl_in.out_size
	default:
		return 0
	}
	if len(request) < at+4 {
		return 0
	}
	return int(binary.LittleEndian.Uint32(request[at:]))
}

// readRequest reads one request from /dev/fuse.
func readRequest(fd int, p []byte) (int, error) {
	for {
		n, err := unix.Read(fd, p)
		switch {
		case err == nil && n >= inHeaderBytes:
			return n, nil
		case err == nil:
			return 0, unix.EIO
		case err != unix.EINTR && err != unix.ENOENT: // ENOENT: the kernel has aborted the request.
			return 0, err
		}
	}
}

// logReadError logs an error of readRequest, unless it is the end of the connection.
func logReadError(log *slog.Logger, err error) {
	if err != unix.ENODEV && err != unix.ECONNABORTED {
		log.Error("cannot read /dev/fuse", "err", err)
	}
}

// writeReply writes the reply to a request to /dev/fuse.
func writeReply(log *slog.Logger, fd int, opcode uint32, reply []byte) {
	_, err := unix.Write(fd, reply)
	for err == unix.EINTR {
		_, err = unix.Write(fd, reply)
	}
	if err != nil && err != unix.ENOENT && err != unix.ENODEV { // The request was aborted.
		log.Warn("cannot reply to a FUSE request", "opcode", opcode, "err", err)
	}
}

func closeDev(log *slog.Logger, fd int) {
	if err := unix.Close(fd); err != nil {
		log.Warn("cannot close /dev/fuse", "err", err)
	}
}

// handshake answers the first request of a new connection. It returns that request and the reply.
func handshake(fd int, server *gofuse.ProtocolServer, cfg *Config, uring bool) (c *Conn, request, reply []byte, err error) {
	buf := make([]byte, requestBufferBytes)
	n, err := readRequest(fd, buf)
	if err != nil {
		return nil, nil, nil, os.NewSyscallError("read /dev/fuse", err)
	}
	settings, reply, err := negotiate(server, buf[:n])
	if err != nil {
		return nil, nil, nil, err
	}
	if uring && settings.Flags64()&gofuse.CAP_OVER_IO_URING == 0 {
		return nil, nil, nil, fmt.Errorf("%w: the kernel does not support it", ErrNoURing)
	}
	if cfg.Options.IDMappedMount && settings.Flags64()&gofuse.CAP_ALLOW_IDMAP == 0 {
		return nil, nil, nil, cfs.Errorf("", cfs.Unsupported, "option idmap requires Linux 6.12 or later")
	}
	if _, err := unix.Write(fd, reply); err != nil {
		return nil, nil, nil, os.NewSyscallError("reply to INIT", err)
	}
	c, err = newConn(fd, cfg.Root, settings, reply, uring)
	return c, slices.Clone(buf[:n]), reply, err
}

// parseInit decodes struct fuse_init_in. Older kernels send only its first part.
func parseInit(b []byte) (*gofuse.InitIn, error) {
	const flagsEnd = inHeaderBytes + 16
	if len(b) < flagsEnd || opcodeOf(b) != opInit {
		return nil, errors.New("the first request is not INIT")
	}
	body := b[inHeaderBytes:]
	in := &gofuse.InitIn{
		Major: binary.LittleEndian.Uint32(body), Minor: binary.LittleEndian.Uint32(body[4:]),
		MaxReadAhead: binary.LittleEndian.Uint32(body[8:]), Flags: binary.LittleEndian.Uint32(body[12:]),
	}
	if len(body) >= 20 {
		in.Flags2 = binary.LittleEndian.Uint32(body[16:])
	}
	return in, nil
}

// negotiate passes an INIT request to go-fuse. It returns the kernel's settings and the reply.
func negotiate(server *gofuse.ProtocolServer, request []byte) (*gofuse.InitIn, []byte, error) {
	settings, err := parseInit(request)
	if err != nil {
		return nil, nil, err
	}
	reply := make([]byte, gofuseBlock)
	n, status := server.HandleRequest([][]byte{request}, [][]byte{reply})
	if n < outHeaderBytes || !status.Ok() || replyErrno(reply) != 0 {
		return nil, nil, errors.New("unsupported FUSE protocol version")
	}
	return settings, reply[:n], nil
}

// putError writes a reply with an error, and returns its length.
func putError(head []byte, unique uint64, errno unix.Errno) int {
	binary.LittleEndian.PutUint32(head, outHeaderBytes)
	binary.LittleEndian.PutUint32(head[opcodeAt:], uint32(-int32(errno)))
	binary.LittleEndian.PutUint64(head[uniqueAt:], unique)
	return outHeaderBytes
}

// interrupt interrupts a request as the kernel would. It returns false if go-fuse is not serving
// the request, or if the request has been interrupted before.
func interrupt(server *gofuse.ProtocolServer, unique uint64) bool {
	var in [interruptBytes]byte
	binary.LittleEndian.PutUint32(in[:], interruptBytes)
	binary.LittleEndian.PutUint32(in[opcodeAt:], opInterrupt)
	binary.LittleEndian.PutUint64(in[uniqueAt:], unique|1) // FUSE_INT_REQ_BIT
	binary.LittleEndian.PutUint64(in[inHeaderBytes:], unique)
	n, _ := server.HandleRequest([][]byte{in[:]}, [][]byte{make([]byte, outHeaderBytes)})
	return n == 0
}

// OpenExec is set in the flags of an OPEN for execution. It is __FMODE_EXEC of linux/fs.h.
const OpenExec = 0x20

// IOMode is how the kernel reads and writes a handle. The values are part of the takeover format.
type IOMode uint8

const (
	// IOCached uses the page cache, which requests fill and write back.
	IOCached IOMode = iota
	// IOShared sends a request for each read and write. Mappings use the page cache.
	IOShared
	// IOPassed uses the inode's backing file, without requests.
	IOPassed
	// IODirect sends a request for each read and write. Mappings use the backing file.
	IODirect
)

// Backed reports whether a handle in this mode needs a backing file.
func (m IOMode) Backed() bool { return m >= IOPassed }

// OpenFlags returns the flags that select the mode in a reply to OPEN.
func (m IOMode) OpenFlags() uint32 {
	return [...]uint32{
		IOShared: gofuse.FOPEN_DIRECT_IO,
		IOPassed: gofuse.FOPEN_PASSTHROUGH,
		IODirect: gofuse.FOPEN_PASSTHROUGH | gofuse.FOPEN_DIRECT_IO,
	}[m]
}
