package kernel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// LockRequestBytes is the size of struct fuse_in_header and struct fuse_lk_in.
	LockRequestBytes = inHeaderBytes + 48
	// initReplyBytes is the size of a reply to INIT up to and including flags2.
	initReplyBytes = outHeaderBytes + 36

	// FUSE_UNIQUE_RESEND and FUSE_DEV_IOC_CLONE of linux/fuse.h.
	uniqueResent = 1 << 63
	iocClone     = 0x8004e500

	// repeatable has a bit for each opcode that is safe to serve twice: LOOKUP, GETATTR, READLINK,
	// OPEN, STATFS, RELEASE, FLUSH, OPENDIR, RELEASEDIR, GETLK, LSEEK, STATX and those named here.
	repeatable uint64 = 1<<1 | 1<<3 | 1<<5 | 1<<14 | 1<<17 | 1<<18 | 1<<25 | 1<<27 | 1<<29 | 1<<31 | 1<<46 | 1<<52 |
		1<<opRead | 1<<opGetXattr | 1<<opListXattr | 1<<opReadDir | 1<<opReadDirPlus | 1<<opInterrupt |
		1<<opSetLk | 1<<opSetLkw
)

// DevState is what another process needs to serve a connection, besides its descriptor.
type DevState struct {
	InitRequest, InitReply []byte
	// Locks are the lock requests that have no reply yet.
	Locks [][LockRequestBytes]byte
}

// Validate returns an error if s cannot be the result of Dev.State.
func (s *DevState) Validate() error {
	if _, err := parseInit(s.InitRequest); err != nil {
		return err
	}
	if len(s.InitReply) < initReplyBytes {
		return errors.New("the reply to INIT is too short")
	}
	for i := range s.Locks {
		if opcode := opcodeOf(s.Locks[i][:]); !isLockRequest(opcode) {
			return fmt.Errorf("a lock request has opcode %d", opcode)
		}
	}
	return nil
}

// State returns the state of a transport that is paused, or not serving yet.
func (d *Dev) State() DevState {
	s := DevState{d.initRequest, withoutSyncFS(d.initReply), make([][LockRequestBytes]byte, len(d.deferred))}
	for i, request := range d.deferred {
		copy(s.Locks[i][:], request)
	}
	return s
}

// File returns a duplicate of the connection, for Reattach.
func (d *Dev) File() (*os.File, error) { return asFile(dup(d.fd)) }

// KeeperFile returns a descriptor that keeps the connection open after this process has exited.
func (d *Dev) KeeperFile() (*os.File, error) { return share(d.fd, d.initRequest) }

func asFile(fd int, err error) (*os.File, error) {
	if err != nil {
		return nil, err
	}
	// os.NewFile would add a non-blocking descriptor to the runtime's poller.
	_ = unix.SetNonblock(fd, false) // It fails only for an invalid descriptor.
	return os.NewFile(uintptr(fd), "/dev/fuse"), nil
}

// share returns a descriptor for a keeper from the daemon's, or the reverse. Before Linux 6.9 a
// successor cannot get the requests that were in progress, so it is a clone: they then fail when
// the daemon's own is closed.
func share(fd int, initRequest []byte) (*os.File, error) {
	settings, err := parseInit(initRequest)
	var own int
	if err == nil && settings.Flags64()&gofuse.CAP_HAS_RESEND != 0 {
		own, err = dup(fd)
	} else if own, err = unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0); err == nil {
		if err = unix.IoctlSetPointerInt(own, iocClone, fd); err != nil {
			unix.Close(own)
		}
	}
	if err != nil {
		return nil, cfs.E("share the FUSE connection", cfs.KindOf(err), err)
	}
	return asFile(own, nil)
}

// Reattach returns a transport for a connection that another Dev has served. It replays INIT,
// restricted to the capabilities that were negotiated then, and does not change the connection.
// The caller keeps conn. It must either call fs.Connect and then Serve, or Discard.
func Reattach(cfg Config, fs FileSystem, conn *os.File, s DevState) (*Dev, error) {
	flags, maxWrite := initTerms(s.InitReply)
	cfg.Options.DisabledCapabilities = ^flags
	d := newDev(cfg, fs)
	settings, reply, err := negotiate(d.server, s.InitRequest)
	if err != nil {
		return nil, err
	}
	if own, _ := initTerms(reply); own != flags || maxWrite > MaxWriteBytes {
		return nil, cfs.Errorf("", cfs.Unsupported,
			"this program does not support the mount's FUSE capabilities %#x with writes of %d bytes",
			flags, maxWrite)
	}
	d.initRequest, d.initReply = s.InitRequest, s.InitReply
	for i := range s.Locks {
		d.deferred = append(d.deferred, s.Locks[i][:])
	}
	if d.fd, err = dup(int(conn.Fd())); err != nil {
		return nil, err
	}
	if d.conn, err = newConn(d.fd, cfg.Root, settings, s.InitReply, false); err != nil {
		return nil, errors.Join(err, unix.Close(d.fd))
	}
	return d, nil
}

// Recover is Reattach for a keeper's descriptor, after the daemon has exited. Where the kernel can,
// it sends the requests again that were in progress. Those that are unsafe to repeat fail with EIO.
func Recover(cfg Config, fs FileSystem, keeperFD int, s DevState) (*Dev, error) {
	conn, err := share(keeperFD, s.InitRequest)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	d, err := Reattach(cfg, fs, conn, s)
	if err != nil {
		return nil, err
	}
	d.backlog.open.Store(true)
	if d.conn.Has(gofuse.CAP_HAS_RESEND) {
		err = d.conn.notify(notifyResend)
	}
	return d, err
}

// Conn returns the connection for FileSystem.Connect.
func (d *Dev) Conn() *Conn { return d.conn }

// Discard closes the descriptors of a transport that has not served.
func (d *Dev) Discard() error { return errors.Join(d.conn.Close(), unix.Close(d.fd)) }

// initTerms returns the capabilities and max_write of a reply to INIT.
func initTerms(reply []byte) (flags uint64, maxWrite uint32) {
	var out [initReplyBytes]byte
	copy(out[:], reply)
	field := func(at int) uint32 { return binary.LittleEndian.Uint32(out[outHeaderBytes+at:]) }
	return uint64(field(12)) | uint64(field(32))<<32, field(20)
}

// mayHaveTakenEffect reports whether a request is a change that a previous daemon has read.
func mayHaveTakenEffect(request []byte) bool {
	return uniqueOf(request)&uniqueResent != 0 && repeatable>>opcodeOf(request)&1 == 0 && !isWriteBack(request)
}

// isWriteBack reports whether a request has pages of a mapping. They cannot change meanwhile, so it
// is safe to serve twice, and no program would get its error.
func isWriteBack(request []byte) bool {
	const opWrite, writeFlagsAt = 16, inHeaderBytes + 20
	return opcodeOf(request) == opWrite && binary.LittleEndian.Uint32(request[writeFlagsAt:])&gofuse.WRITE_CACHE != 0
}

// RefusalObserver is a FileSystem that learns of the requests that fail with EIO because a previous
// daemon has read them.
type RefusalObserver interface {
	Refused(h *gofuse.InHeader)
}

func (d *Dev) noteRefusal(request []byte) {
	var h gofuse.InHeader
	if observer, ok := d.fs.(RefusalObserver); ok {
		_, _ = binary.Decode(request, binary.LittleEndian, &h) // Every request has a header.
		observer.Refused(&h)
	}
}
