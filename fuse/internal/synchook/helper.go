package synchook

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
)

const (
	// helperName is argv[0] of the helper. The mount point follows.
	helperName = "cfs-synchook"
	// backingRoot is the helper's descriptor of the root of the backingFS.
	backingRoot = 3

	// The helper prints these lines, with a line of input between them. Any other line is an error.
	replyMounted = "mounted"
	replySynced  = "synced"

	// attachTries bounds the attempts to get a free loop device before another program takes it.
	attachTries = 100
)

// RunHelper reports whether Start has started this process. If so, it returns when the Hook has
// ended, and the process must exit.
func RunHelper() bool {
	if len(os.Args) != 2 || os.Args[0] != helperName {
		return false
	}
	// These are meant for the daemon, which may still have much to commit.
	signal.Ignore(unix.SIGHUP, unix.SIGINT, unix.SIGTERM)
	lines := make(chan struct{}, 1)
	defer close(lines)
	// The end of the input must end this process whatever hold is doing. If the daemon dies while the
	// kernel locks the device's pages, that repeats the failing reads until the process exits.
	go func() {
		if err := hold(lines, os.Stdout); err != nil {
			fmt.Println(err)
		}
	}()
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		lines <- struct{}{}
	}
	return true
}

// hold mounts the file system, and keeps it until lines is closed.
func hold(lines <-chan struct{}, out io.Writer) error {
	device, err := attach()
	if err != nil {
		return err
	}
	defer device.Close()
	mount, err := mountDetached("ext4", map[string]string{"source": pathOf(device)})
	if err != nil {
		return err
	}
	defer mount.Close()
	// A read of the device would queue behind a flush that waits. With all pages locked in memory,
	// udev and blkid(8) never send one.
	if _, err := unix.Mmap(int(device.Fd()), 0, imageBytes, unix.PROT_READ, unix.MAP_SHARED|unix.MAP_LOCKED); err != nil {
		return os.NewSyscallError("mmap", err)
	}
	root, err := os.Open(pathOf(mount)) // syncfs(2) rejects the descriptor from fsmount(2).
	if err != nil {
		return err
	}
	defer root.Close()
	fmt.Fprintln(out, replyMounted)
	<-lines
	if err := unix.Syncfs(int(root.Fd())); err != nil {
		return os.NewSyscallError("syncfs", err)
	}
	fmt.Fprintln(out, replySynced)
	<-lines
	return nil
}

func pathOf(f *os.File) string { return fmt.Sprint("/proc/self/fd/", f.Fd()) }

// attach returns a loop device on the backing file. The kernel frees it at its last close.
func attach() (*os.File, error) {
	backing, err := unix.Openat(backingRoot, name, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("open the backing file", err)
	}
	defer unix.Close(backing)
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer control.Close()
	for try := 1; ; try++ {
		device, err := attachFree(control, backing)
		// ENXIO means that the device is being detached or removed.
		taken := errors.Is(err, unix.EBUSY) || errors.Is(err, unix.ENXIO)
		if !taken || try == attachTries {
			return device, err
		}
	}
}

func attachFree(control *os.File, backing int) (*os.File, error) {
	number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return nil, os.NewSyscallError("find a free loop device", err)
	}
	device, err := openDevice(fmt.Sprint("loop", number))
	if err != nil {
		return nil, err
	}
	defer device.Close()
	config := unix.LoopConfig{Fd: uint32(backing), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	copy(config.Info.File_name[:], name)
	if err := unix.IoctlLoopConfigure(int(device.Fd()), &config); err != nil {
		return nil, os.NewSyscallError("configure a loop device", err)
	}
	// Without CONFIG_BLK_DEV_WRITE_MOUNTED, a device that is open for writing cannot be mounted.
	return os.Open(pathOf(device))
}

// openDevice opens a block device for writing. The /dev of a privileged container lacks the devices
// that are newer than the container, and those get a private node.
func openDevice(device string) (*os.File, error) {
	f, err := os.OpenFile("/dev/"+device, os.O_RDWR, 0)
	if !errors.Is(err, os.ErrNotExist) {
		return f, err
	}
	numbers, err := os.ReadFile("/sys/block/" + device + "/dev")
	if err != nil {
		return nil, err
	}
	var major, minor uint32
	if _, err := fmt.Sscanf(string(numbers), "%d:%d", &major, &minor); err != nil {
		return nil, fmt.Errorf("device number of %s: %w", device, err)
	}
	dir, err := mountDetached("tmpfs", nil)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	node := pathOf(dir) + "/" + device
	if err := unix.Mknod(node, unix.S_IFBLK|0o600, int(unix.Mkdev(major, minor))); err != nil {
		return nil, os.NewSyscallError("mknod "+device, err)
	}
	return os.OpenFile(node, os.O_RDWR, 0)
}
