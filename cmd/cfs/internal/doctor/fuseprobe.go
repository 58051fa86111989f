package doctor

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const (
	// The offsets of the two words of capabilities in an INIT request.
	initFlagsOffset  = 52
	initFlags2Offset = 56
	// minReadBytes is the smallest buffer that /dev/fuse accepts.
	minReadBytes = 8192
)

// probeFUSE returns the capabilities that the kernel offers to a mount, which include a vendor's
// backports. It creates a FUSE file system that is never attached, and reads its first request.
func probeFUSE() (capabilities uint64, err error) {
	fs, err := unix.Fsopen("fuse", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return 0, os.NewSyscallError("fsopen", err)
	}
	defer unix.Close(fs)
	dev, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return 0, os.NewSyscallError("open /dev/fuse", err)
	}
	defer unix.Close(dev)
	for key, value := range map[string]string{"fd": strconv.Itoa(dev), "rootmode": "40000", "user_id": "0", "group_id": "0"} {
		if err := unix.FsconfigSetString(fs, key, value); err != nil {
			return 0, os.NewSyscallError("fsconfig "+key, err)
		}
	}
	if err := unix.FsconfigCreate(fs); err != nil {
		return 0, os.NewSyscallError("fsconfig", err)
	}
	request := make([]byte, minReadBytes) // An older kernel leaves the second word zero.
	if _, err := unix.Read(dev, request); err != nil {
		return 0, os.NewSyscallError("read /dev/fuse", err)
	}
	word := func(offset int) uint64 { return uint64(binary.NativeEndian.Uint32(request[offset:])) }
	return word(initFlagsOffset) | word(initFlags2Offset)<<32, nil
}

var errNoModule = errors.New("the fuse module is not loaded")

// checkCapability checks that the kernel offers a capability, which is needed for a purpose.
func (h host) checkCapability(name string, bit uint64, purpose, advice string) Check {
	switch {
	case h.fuseErr != nil:
		return Check{name, unknown, fmt.Sprintf("cannot ask the kernel (%v)", h.fuseErr), "as root, run: modprobe fuse; cfs doctor"}
	case h.fuseOffers&bit == 0:
		return Check{name, off, "the kernel lacks it", advice}
	}
	return Check{name, on, "the kernel offers it, for " + purpose, ""}
}

func (h host) checkPassthrough() Check {
	return h.checkCapability("passthrough", gofuse.CAP_PASSTHROUGH, "root's mounts with --cache-dir", "use Linux 6.9 or later, with CONFIG_FUSE_PASSTHROUGH")
}

func (h host) checkStream() Check {
	return h.checkCapability("stream", gofuse.CAP_DIRECT_IO_ALLOW_MMAP, "the option stream and shared files", "use Linux 6.6 or later")
}

func (h host) checkIDMap() Check {
	return h.checkCapability("idmap", gofuse.CAP_ALLOW_IDMAP, "the option idmap", "use Linux 6.12 or later")
}
