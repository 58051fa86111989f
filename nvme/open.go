package nvme

import (
	"errors"
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/iopath"
)

// Disk is a Device that owns its I/O engine.
type Disk struct {
	Device
	engine io.Closer
}

// OpenDisk is OpenDevice with an engine that suits the device. Without io_uring, files and block
// devices use pread and pwrite, and an NVMe character device is refused with Unsupported.
// cfg.Commands is ignored.
func OpenDisk(path string, cfg iopath.RingConfig) (*Disk, error) {
	if dev := simulatedDevice(path); dev != nil {
		return &Disk{Device: dev, engine: io.NopCloser(nil)}, nil
	}
	return openDisk(path, cfg)
}

// simulatedDevice returns the device that a simulated machine has at path, or nil.
func simulatedDevice(path string) Device {
	if m, ok := hostfs.Mounted(path).(interface{ OpenDevice(string) Device }); ok {
		return m.OpenDevice(path)
	}
	return nil
}

// newEngine avoids io_uring during a simulation, because a goroutine that waits for a ring stops
// the simulated clock.
func newEngine(cfg iopath.RingConfig) (iopath.Engine, error) {
	if hostfs.AnyMounted() {
		return iopath.NewBlocking(cfg.Entries), nil
	}
	return iopath.NewEngine(cfg)
}

func openDisk(path string, cfg iopath.RingConfig) (*Disk, error) {
	kind, err := DeviceKind(path)
	if err != nil {
		return nil, err
	}
	cfg.Commands = kind == KindPassthrough
	engine, err := newEngine(cfg)
	if err != nil && cfg.Commands {
		return nil, cfs.Errorf("open device "+path, cfs.KindOf(err),
			"NVMe passthrough requires io_uring, so use the block device (/dev/nvmeXnY) instead: %w", err)
	}
	if err != nil {
		return nil, err
	}
	dev, err := OpenDevice(path, engine)
	if err != nil {
		return nil, errors.Join(err, engine.Close())
	}
	return &Disk{Device: dev, engine: engine}, nil
}

// Health implements HealthReader.
func (d *Disk) Health() (Health, error) {
	if r, ok := d.Device.(HealthReader); ok {
		return r.Health()
	}
	return Health{}, cfs.E("health of "+d.Info().Path, cfs.Unsupported, nil)
}

// Close closes the device and its engine.
func (d *Disk) Close() error { return errors.Join(d.Device.Close(), d.engine.Close()) }

// Probe returns the superblock of the device at path. It never writes and never waits for a lock,
// so it is safe on a disk that belongs to another program. Errors are those of ReadSuperblock.
func Probe(path string) (Superblock, error) {
	op := "probe " + path
	if dev := simulatedDevice(path); dev != nil {
		return readSuper(dev, op)
	}
	kind, err := DeviceKind(path)
	if err != nil {
		return Superblock{}, err
	}
	readable := path
	if kind == KindPassthrough {
		// A character device does not support read(2). Opening it as a Disk would claim the namespace,
		// and cause a udev event.
		if readable, err = blockPathOf(path); err != nil {
			return Superblock{}, cfs.E(op, cfs.KindOf(err), bareCause(err))
		}
	}
	f, err := os.OpenFile(readable, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return Superblock{}, cfs.E(op, cfs.KindOf(err), bareCause(err))
	}
	defer f.Close()
	if kind == KindPassthrough { // Commands bypass the page cache, so it may be stale.
		_ = unix.Fadvise(int(f.Fd()), 0, HeaderAreaBytes, unix.FADV_DONTNEED) // It is only advice.
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return Superblock{}, cfs.E(op, cfs.IO, bareCause(err))
	}
	return readSuper(&probedFile{f, Info{Path: path, Kind: kind, SizeBytes: size}}, op)
}

// blockPathOf returns the block device of the namespace whose character device is at path.
func blockPathOf(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	namespace := adminOf(f)
	if namespace.err != nil {
		return "", namespace.err
	}
	name, _, err := system.sibling(info.Sys().(*syscall.Stat_t).Rdev, namespace.nsid)
	return "/dev/" + name, err
}

// blockReader is the part of a Device that reading a superblock needs.
type blockReader interface {
	Info() Info
	Read(p []byte, off int64) error
}

// probedFile is a blockReader for a file that is open read-only.
type probedFile struct {
	f    *os.File
	info Info
}

// Info describes the file.
func (p *probedFile) Info() Info { return p.info }

// Read fills b from off.
func (p *probedFile) Read(b []byte, off int64) error {
	_, err := p.f.ReadAt(b, off)
	return p.info.failed("read", err)
}
