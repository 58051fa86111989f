package testkit

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
)

// NeedRoot calls Missing unless the test runs as root.
func NeedRoot(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		missingFeature(t, "root", "needs root")
	}
}

// NeedFUSE calls Missing unless the test can mount a FUSE file system as root.
func NeedFUSE(t testing.TB) {
	t.Helper()
	NeedRoot(t)
	dev, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		missingFeature(t, "fuse", "needs FUSE: %v", err)
	}
	dev.Close()
	// Root in a container may have the device, but no right to mount. With that right, a bind mount
	// without a source fails with EINVAL.
	if err := syscall.Mount("", "/", "", syscall.MS_BIND, ""); os.IsPermission(err) {
		missingFeature(t, "fuse", "needs FUSE: mount: %v", err)
	}
}

// NeedIOURing calls Missing unless the process may use io_uring. It is for tests of io_uring
// itself. Other tests get their engine from iopath.NewEngine, which falls back.
func NeedIOURing(t testing.TB) {
	t.Helper()
	if err := probeIOURing(); err != nil {
		missingFeature(t, "io_uring", "needs io_uring: %v", err)
	}
}

// probeIOURing avoids package iopath, so that a bug there fails tests instead of skipping them.
func probeIOURing() error {
	// A kernel that permits the call gets as far as rejecting its nil parameters.
	const sysIOURingSetup = 425
	if _, _, errno := syscall.Syscall(sysIOURingSetup, 0, 0, 0); errno != syscall.EFAULT {
		return errno
	}
	return nil
}

// HasFUSEOverURing reports whether this process can mount with the transport uring.
func HasFUSEOverURing() bool {
	const setting, writable = "/sys/module/fuse/parameters/enable_uring", 2 // W_OK
	value, _ := os.ReadFile(setting)                                        // Linux 6.14 added it.
	canEnable := string(value) == "Y\n" || syscall.Access(setting, writable) == nil
	return canEnable && probeIOURing() == nil
}

// NeedPrograms calls Missing unless all the programs are in PATH.
func NeedPrograms(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			Missing(t, "needs the program %s", name)
		}
	}
}
