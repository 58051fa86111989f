package synchook

import (
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// fileNode is the node ID of the backing file.
const fileNode = gofuse.FUSE_ROOT_ID + 1

// backingFS is a FUSE file system with one file, which backs the loop device.
type backingFS struct {
	gofuse.RawFileSystem
	onFlush func()

	mu    sync.Mutex
	image []byte
}

// serveBacking mounts a backingFS outside the mount table, and returns its root. It serves the
// mount until the root and the file are closed.
func serveBacking(onFlush func(), log *slog.Logger) (*os.File, error) {
	conn, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("open /dev/fuse", err)
	}
	root, err := mountDetached("fuse", map[string]string{
		"source": name, "fd": strconv.Itoa(conn), "rootmode": "40000", "user_id": "0", "group_id": "0", "allow_other": "",
	})
	if err != nil {
		_ = unix.Close(conn) // It has carried no request.
		return nil, err
	}
	fs := &backingFS{RawFileSystem: gofuse.NewDefaultRawFileSystem(), onFlush: onFlush, image: newImage()}
	// With such a path, go-fuse takes over the descriptor and mounts nothing.
	server, err := gofuse.NewServer(fs, fmt.Sprint("/dev/fd/", conn), &gofuse.MountOptions{
		MaxWrite: imageBytes, DisableSplice: true, Logger: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	})
	if err != nil {
		_ = root.Close() // The error above is the cause.
		return nil, err
	}
	go server.Serve()
	return root, nil
}

// mountDetached returns the root of a new mount that is in no mount table. An option without a
// value is a flag.
func mountDetached(fsType string, options map[string]string) (*os.File, error) {
	config, err := unix.Fsopen(fsType, unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("fsopen "+fsType, err)
	}
	defer unix.Close(config)
	for key, value := range options {
		if value == "" {
			err = unix.FsconfigSetFlag(config, key)
		} else {
			err = unix.FsconfigSetString(config, key, value)
		}
		if err != nil {
			return nil, os.NewSyscallError("fsconfig "+fsType+" "+key, err)
		}
	}
	if err := unix.FsconfigCreate(config); err != nil {
		return nil, os.NewSyscallError("mount "+fsType, err)
	}
	root, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("fsmount "+fsType, err)
	}
	return os.NewFile(uintptr(root), fsType), nil
}

func attrOf(node uint64) gofuse.Attr {
	if node == fileNode {
		return gofuse.Attr{Ino: node, Mode: unix.S_IFREG | 0o600, Nlink: 1, Size: imageBytes}
	}
	return gofuse.Attr{Ino: node, Mode: unix.S_IFDIR | 0o700, Nlink: 2}
}

// Lookup implements gofuse.RawFileSystem.
func (*backingFS) Lookup(_ <-chan struct{}, _ *gofuse.InHeader, entry string, out *gofuse.EntryOut) gofuse.Status {
	if entry != name {
		return gofuse.ENOENT
	}
	out.NodeId = fileNode
	out.Attr = attrOf(fileNode)
	return gofuse.OK
}

// GetAttr implements gofuse.RawFileSystem.
func (*backingFS) GetAttr(_ <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	out.Attr = attrOf(in.NodeId)
	return gofuse.OK
}

// Open implements gofuse.RawFileSystem.
func (*backingFS) Open(<-chan struct{}, *gofuse.OpenIn, *gofuse.OpenOut) gofuse.Status {
	return gofuse.OK
}

// Read implements gofuse.RawFileSystem.
func (fs *backingFS) Read(_ <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	n := copy(buf, fs.image[min(in.Offset, imageBytes):])
	return gofuse.ReadResultData(buf[:n]), gofuse.OK
}

// Write implements gofuse.RawFileSystem. ext4 writes its superblock when it mounts and unmounts.
func (fs *backingFS) Write(_ <-chan struct{}, in *gofuse.WriteIn, data []byte) (uint32, gofuse.Status) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return uint32(copy(fs.image[min(in.Offset, imageBytes):], data)), gofuse.OK
}

// Fsync implements gofuse.RawFileSystem. It never fails, because sync(2) returns no errors.
func (fs *backingFS) Fsync(<-chan struct{}, *gofuse.FsyncIn) gofuse.Status {
	fs.onFlush()
	return gofuse.OK
}
