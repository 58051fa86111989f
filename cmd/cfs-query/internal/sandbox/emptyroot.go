package sandbox

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	// newRoot is an existing directory that the process no longer needs.
	newRoot  = "/dev"
	readOnly = unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV
)

// libraryPaths hold the dynamic linker and the system's shared libraries.
var libraryPaths = []string{"/etc/ld.so.cache", "/lib", "/lib64", "/usr/lib", "/usr/lib64"}

// enterEmptyRoot gives the calling thread a read-only root with only the shared libraries and its
// own part of /proc. It replaces Landlock on a kernel that lacks it, and needs CAP_SYS_ADMIN.
func enterEmptyRoot() error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return os.NewSyscallError("unshare", err)
	}
	if err := mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return err
	}
	if err := mount("tmpfs", newRoot, "tmpfs", 0, "mode=111"); err != nil {
		return err
	}
	for _, path := range libraryPaths {
		if err := bindReadOnly(path); err != nil {
			return err
		}
	}
	if err := os.Mkdir(newRoot+"/proc", 0o111); err != nil {
		return err
	}
	// A process without capabilities cannot trace one that has some, so it does not see it.
	if err := mount("proc", newRoot+"/proc", "proc", readOnly, "subset=pid,hidepid=ptraceable"); err != nil {
		return err
	}
	if err := mount("", newRoot, "", unix.MS_REMOUNT|readOnly, ""); err != nil {
		return err
	}
	if err := unix.Chroot(newRoot); err != nil {
		return os.NewSyscallError("chroot", err)
	}
	return os.Chdir("/")
}

// bindReadOnly makes a file or directory appear in the new root, unless it is missing.
func bindReadOnly(path string) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	target := newRoot + path
	if info.IsDir() {
		err = os.MkdirAll(target, 0o111)
	} else if err = os.MkdirAll(filepath.Dir(target), 0o111); err == nil {
		err = os.WriteFile(target, nil, 0)
	}
	if err == nil {
		err = mount(path, target, "", unix.MS_BIND, "")
	}
	if err != nil {
		return err
	}
	return mount("", target, "", unix.MS_REMOUNT|unix.MS_BIND|readOnly, "")
}

func mount(source, target, fsType string, flags uintptr, options string) error {
	if err := unix.Mount(source, target, fsType, flags, options); err != nil {
		return &fs.PathError{Op: "mount", Path: target, Err: err}
	}
	return nil
}
