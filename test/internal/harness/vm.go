package harness

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/scrape"
)

// Addresses on the private network between a test and its virtual machine.
const (
	HostIP, GuestIP = "192.0.2.1", "192.0.2.2"
	HostControlAddr = HostIP + ":7000"
)

// AddGuestTap creates the device tap0, with the address HostIP.
func AddGuestTap(t *testing.T) {
	for _, args := range []string{"tuntap add tap0 mode tap", "addr add " + HostIP + "/24 dev tap0", "link set tap0 up"} {
		Output(t, "ip", strings.Fields(args)...)
	}
}

// ServeGuestCalls serves the methods of host to one guest, at HostControlAddr.
func ServeGuestCalls(t *testing.T, host any) {
	server := rpc.NewServer()
	must(t, server.RegisterName("Host", host))
	ln, err := net.Listen("tcp", HostControlAddr)
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	go func() {
		if conn, err := ln.Accept(); err == nil {
			server.ServeConn(conn)
		}
	}()
}

// Guest is the part of a test that runs in a virtual machine.
type Guest struct{ Host *rpc.Client }

// Call calls a method of the Host.
func (g Guest) Call(t *testing.T, method string, arg, reply any) {
	t.Helper()
	must(t, g.Host.Call("Host."+method, arg, reply))
}

// FUSECanLock reports whether the host's FUSE mount could lock a file. It keeps the lock.
func (g Guest) FUSECanLock(t *testing.T, name string) (locked bool) {
	t.Helper()
	g.Call(t, "Lock", name, &locked)
	return locked
}

// Host gives the guest access to a FUSE mount of the export and to the gateways' processes. Paths
// are relative to the export. The guest makes one call at a time.
type Host struct {
	T       *testing.T
	Cluster *cluster.Cluster
	Dir     string
	Metrics []string // of each gateway; the first is the one inside the server
	Files   map[string]*os.File
}

// CloseFiles closes the files that the guest had the host open.
func (h *Host) CloseFiles() {
	for _, f := range h.Files {
		f.Close()
	}
}

// Sum returns the SHA-256 of a file.
func (h *Host) Sum(path string, digest *[sha256.Size]byte) (err error) {
	*digest, _, err = HashFile(filepath.Join(h.Dir, path))
	return err
}

// Lock tries to lock a whole file, and reports whether it succeeded.
func (h *Host) Lock(path string, locked *bool) (err error) {
	if h.Files[path] == nil {
		if h.Files[path], err = os.OpenFile(filepath.Join(h.Dir, path), os.O_RDWR, 0); err != nil {
			return err
		}
	}
	err = SetLock(h.Files[path], unix.F_OFD_SETLK, unix.F_WRLCK)
	if *locked = err == nil; errors.Is(err, unix.EAGAIN) {
		return nil
	}
	return err
}

// Unlock releases the lock of Lock.
func (h *Host) Unlock(path string, _ *bool) error {
	return SetLock(h.Files[path], unix.F_OFD_SETLK, unix.F_UNLCK)
}

// Counter returns each gateway's sum of the samples that have a name and all of some labels.
func (h *Host) Counter(nameAndLabels []string, values *[]float64) error {
	for _, addr := range h.Metrics {
		samples, err := scrape.Read(h.T.Context(), addr, "")
		if err != nil {
			return err
		}
		total := 0.0
		for _, s := range samples {
			matches := s.Name == nameAndLabels[0]
			for _, label := range nameAndLabels[1:] {
				matches = matches && strings.Contains(s.Labels, label)
			}
			if matches {
				total += s.Value
			}
		}
		*values = append(*values, total)
	}
	return nil
}

// Crash kills the server with its gateway, and starts it again.
func (h *Host) Crash(downtime time.Duration, _ *bool) error {
	return h.Cluster.Crash(h.T.Context(), 1, downtime)
}

// Admin runs "cfs admin".
func (h *Host) Admin(args string, _ *bool) error {
	if out, err := exec.Command(Binary(h.T), append(strings.Fields("admin --tls off "+args), "--server", h.Cluster.AdminAddr(1))...).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// Sessions returns the number of sessions whose names contain a text.
func (h *Host) Sessions(text string, n *int) error {
	out, err := exec.Command(Binary(h.T), "admin", "sessions", "--tls", "off", "--server", h.Cluster.AdminAddr(1)).Output()
	*n = strings.Count(string(out), text)
	return err
}
