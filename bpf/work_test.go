package bpf

import (
	"errors"
	"io"
	iofs "io/fs"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/iopath"
)

// disk is where files are on a disk, which those of /tmp often are not.
const disk = "/var/tmp"

// writeBytes is how much a test writes at once: few others do as much in one request.
const writeBytes = 64 << 10

// walFile is a new file with some bytes in a directory of the name of the Raft log's.
func walFile(t *testing.T) *os.File {
	t.Helper()
	top, err := os.MkdirTemp(disk, "bpf-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(top); err != nil {
			t.Error(err)
		}
	})
	dir := filepath.Join(top, "wal")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	f, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	closeAfter(t, f)
	if _, err := f.Write(make([]byte, writeBytes)); err != nil {
		t.Fatal(err)
	}
	return f
}

// syncedWrite makes some bytes durable.
func syncedWrite(t *testing.T) {
	if err := walFile(t).Sync(); err != nil {
		t.Fatal(err)
	}
}

// diskWrite does so where that takes a disk.
func diskWrite(t *testing.T) {
	var stat unix.Statfs_t
	if err := unix.Statfs(disk, &stat); err != nil {
		t.Fatal(err)
	}
	if stat.Type == unix.TMPFS_MAGIC {
		t.Skip(disk + " is in memory")
	}
	syncedWrite(t)
}

// ringSync makes some bytes durable through an io_uring.
func ringSync(t *testing.T) {
	testkit.NeedIOURing(t)
	ring, err := iopath.NewRing(iopath.RingConfig{})
	if err != nil {
		t.Fatal(err)
	}
	closeAfter(t, ring)
	f, err := ring.RegisterFile(walFile(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(ring.Fdatasync(f), ring.UnregisterFile(f)); err != nil {
		t.Fatal(err)
	}
}

// lookupInMount looks for a name that a mount of this process does not have.
func lookupInMount(t *testing.T) {
	testkit.NeedFUSE(t)
	dir := t.TempDir()
	server, err := fs.Mount(dir, &fs.Inode{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = os.Stat(filepath.Join(dir, "nothing"))
	if uerr := server.Unmount(); uerr != nil {
		t.Error(uerr)
	}
	if !errors.Is(err, iofs.ErrNotExist) {
		t.Fatal(err)
	}
}

// wakeEachOther lets two threads wait for each other.
func wakeEachOther(t *testing.T) {
	a, b, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() {
		_, err := io.ReadFull(a, make([]byte, 1000))
		done <- errors.Join(err, a.Close())
	}()
	for range 1000 {
		if _, err := b.Write([]byte{1}); err != nil {
			t.Fatal(err)
		}
		unix.Nanosleep(&unix.Timespec{Nsec: 1}, nil)
	}
	if err := errors.Join(<-done, b.Close()); err != nil {
		t.Fatal(err)
	}
}

// socket is an end of a connection.
type socket interface {
	net.Conn
	syscall.Conn
}

// connected is both ends of a connection to an address.
func connected(t *testing.T, network, address string) (from, to socket) {
	l, err := net.Listen(network, address)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	a, err := net.Dial(network, l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	closeAfter(t, a)
	b, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	closeAfter(t, b)
	return a.(socket), b.(socket)
}

// onSocket calls f with a connection's descriptor.
func onSocket(t *testing.T, c socket, f func(fd int) error) {
	t.Helper()
	raw, err := c.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var ferr error
	if err := errors.Join(raw.Control(func(fd uintptr) { ferr = f(int(fd)) }), ferr); err != nil {
		t.Fatal(err)
	}
}

// loopback is a TCP address with a free port.
const loopback = "127.0.0.1:0"

// stallTCP fills a TCP socket.
func stallTCP(t *testing.T) { fillSocket(t, "tcp", loopback) }

// fillSocket sends until a socket takes no more, and once again when there is room.
func fillSocket(t *testing.T, network, address string) {
	from, to := connected(t, network, address)
	sent, some := 0, make([]byte, 64<<10)
	onSocket(t, from, func(fd int) error {
		for {
			n, err := unix.Write(fd, some)
			if errors.Is(err, unix.EAGAIN) {
				return nil
			}
			if err != nil {
				return err
			}
			sent += n
		}
	})
	done := make(chan error)
	go func() {
		_, err := io.CopyN(io.Discard, to, int64(sent+len(some)))
		done <- err
	}()
	_, err := from.Write(some)
	if err := errors.Join(err, <-done); err != nil {
		t.Fatal(err)
	}
}

// sendTwice sends to a socket that drops all packets until one is sent again.
func sendTwice(t *testing.T) {
	from, to := connected(t, "tcp", loopback)
	onSocket(t, to, func(fd int) error {
		drop := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &drop})
	})
	if _, err := from.Write([]byte{1}); err != nil {
		t.Fatal(err)
	}
	for again := uint32(0); again == 0; {
		onSocket(t, from, func(fd int) error {
			info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
			if err == nil {
				again = info.Total_retrans
			}
			return err
		})
		unix.Nanosleep(&unix.Timespec{Nsec: 1e6}, nil)
	}
}
