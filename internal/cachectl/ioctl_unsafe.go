package cachectl

import (
	"os"
	"runtime"
	"syscall"
	"unsafe"
)

// Do makes a request on a file or directory of a ClaudeFS mount. The error is a syscall.Errno.
func Do(f *os.File, cmd Command) (Reply, error) {
	var b [ReplyBytes]byte
	_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, f.Fd(), uintptr(cmd), uintptr(unsafe.Pointer(&b)))
	runtime.KeepAlive(f)
	if errno != 0 {
		return Reply{}, errno
	}
	return decode(&b), nil
}
