package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// handledAccess is every right of Landlock's first version. Later rights are left to the
	// seccomp filter, so that all kernels behave alike.
	handledAccess = unix.LANDLOCK_ACCESS_FS_MAKE_SYM<<1 - 1
	readAccess    = unix.LANDLOCK_ACCESS_FS_READ_FILE
	execAccess    = readAccess | unix.LANDLOCK_ACCESS_FS_EXECUTE
)

// restrictFiles limits the calling thread to reading the inherited files and executing the program.
func restrictFiles(inherited int) error {
	ruleset, err := createRuleset()
	if err != nil {
		if rootErr := enterEmptyRoot(); rootErr != nil {
			return fmt.Errorf("the kernel does not provide Landlock, which needs Linux 5.13 and \"landlock\" in the lsm= boot parameter (%w), "+
				"and the alternative, a mount namespace, needs root (%w)", err, rootErr)
		}
		return nil
	}
	defer unix.Close(ruleset)
	for i := range inherited {
		// Landlock does not govern memfds, and refuses a rule for one with EBADFD.
		if err := addRule(ruleset, firstFile+i, readAccess); err != nil && !errors.Is(err, unix.EBADFD) {
			return err
		}
	}
	program, err := programFiles()
	if err != nil {
		return err
	}
	for _, path := range program {
		if err := allowPath(ruleset, path, execAccess); err != nil {
			return err
		}
	}
	if _, _, errno := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, uintptr(ruleset), 0, 0); errno != 0 {
		return os.NewSyscallError("landlock_restrict_self", errno)
	}
	return nil
}

// programFiles returns the files that the kernel and the dynamic linker need to start the program.
func programFiles() ([]string, error) {
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return nil, err
	}
	files := []string{self, "/etc/ld.so.cache"}
	for line := range strings.Lines(string(maps)) {
		if i := strings.IndexByte(line, '/'); i >= 0 {
			files = append(files, strings.TrimSuffix(line[i:], "\n"))
		}
	}
	return slices.Compact(files), nil
}

// allowPath adds a rule for a file, unless the file is missing or out of reach anyway.
func allowPath(ruleset int, path string, access uint64) error {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil
	} else if err != nil {
		return &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(fd)
	return addRule(ruleset, fd, access)
}
