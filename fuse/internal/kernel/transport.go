package kernel

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
)

// uringParam is the kernel's switch for FUSE over io_uring (Linux 6.14).
const uringParam = "/sys/module/fuse/parameters/enable_uring"

// ErrNoURing means that this machine cannot use FUSE over io_uring.
var ErrNoURing = errors.New("FUSE over io_uring is unavailable")

// FileSystem serves the requests of a connection.
type FileSystem interface {
	gofuse.RawFileSystem
	// Connect is called before the first request. The file system must close c.
	Connect(c *Conn)
	// SyncFS serves SYNCFS, which gofuse.RawFileSystem lacks.
	SyncFS(cancel <-chan struct{}, h *gofuse.InHeader) gofuse.Status
	// OpenInodes returns up to n regular files that are open.
	OpenInodes(n int) []cfs.Ino
}

// Config describes a connection.
type Config struct {
	// Options are the terms that go-fuse negotiates.
	Options gofuse.MountOptions
	// Root is the inode that the kernel knows as cfs.RootIno, or 0 if it is that one.
	Root cfs.Ino
	// RequestBytes bounds the memory of in-flight requests.
	RequestBytes int
	// URing selects FUSE over io_uring instead of /dev/fuse.
	URing bool
	// Mount mounts and returns the descriptor of the connection. Unmount undoes it.
	Mount   func() (fd int, err error)
	Unmount func() error
	// Aborted is closed if the mount is forced down.
	Aborted <-chan struct{}
	Logger  *slog.Logger
	// CPUs and PayloadBytes, if set, override the number of queues and the size of their buffers.
	CPUs, PayloadBytes int
}

// Transport carries requests from the kernel to a FileSystem, and the replies back.
type Transport interface {
	// Serve returns when the connection and all requests have ended. It calls OnUnmount last.
	Serve()
	// start calls mount and answers INIT. If it fails, it closes the connection.
	start(mount func() (fd int, err error)) error
}

// Start mounts fs and returns its transport. If it fails, nothing is mounted.
func Start(cfg Config, fs FileSystem) (Transport, error) {
	if err := raisePageLimit(pageLimitSysctl, os.Getpagesize()); err != nil {
		cfg.Logger.Info("the largest appends are atomic only from page-aligned buffers", "why", err)
	}
	if !cfg.URing {
		d := newDev(cfg, fs)
		return d, attach(d, cfg)
	}
	if err := EnableURing(); err != nil {
		return nil, err
	}
	u := newURing(cfg, fs)
	return u, attach(u, cfg)
}

// EnableURing lets new mounts use io_uring. If the kernel has it disabled, that requires root.
func EnableURing() error {
	now, err := os.ReadFile(uringParam)
	if err == nil && strings.TrimSpace(string(now)) != "Y" {
		err = os.WriteFile(uringParam, []byte("Y"), 0)
	}
	switch {
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("%w: it requires Linux 6.14 or later", ErrNoURing)
	case err != nil:
		return fmt.Errorf("%w: it is disabled, and enabling it requires root: %w", ErrNoURing, err)
	}
	return nil
}

// attach starts t, and unmounts if that fails after the mount.
func attach(t Transport, cfg Config) error {
	mounted := false
	err := t.start(func() (int, error) {
		fd, err := cfg.Mount()
		mounted = err == nil
		return fd, err
	})
	if err != nil && mounted {
		err = errors.Join(err, cfg.Unmount())
	}
	return err
}
