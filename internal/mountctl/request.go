package mountctl

import (
	"bytes"
	"encoding/binary"
	"os"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
)

// ReadInfo describes the mount of an open directory. The error is a syscall.Errno. It is ENOTTY if
// the directory is on another file system, or if the daemon predates this interface.
func ReadInfo(dir *os.File) (Info, error) {
	b := make([]byte, infoBytes)
	if err := ioctl(dir, InfoCommand, b); err != nil {
		return Info{}, err
	}
	if !bytes.HasPrefix(b, []byte(magic)) {
		return Info{}, syscall.ENOTTY
	}
	return Info{
		Version: binary.NativeEndian.Uint32(b[8:]),
		Flags:   binary.NativeEndian.Uint32(b[12:]),
		FSID:    binary.NativeEndian.Uint64(b[16:]),
		Root:    cfs.Ino(binary.NativeEndian.Uint64(b[24:])),
	}, nil
}

// Sync commits all that the mount of an open directory has accepted. Unlike syncfs(2), it works on
// every transport and kernel.
func Sync(dir *os.File) error { return ioctl(dir, SyncCommand, []byte{0}) }
