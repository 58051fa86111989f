// Package fusermount mounts and unmounts FUSE file systems for users other than root, through the
// set-user-ID program fusermount3.
package fusermount

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"
)

// Mount mounts a file system with comma-separated options, and returns its descriptor of /dev/fuse.
// The caller must close it.
func Mount(point, options string) (int, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, os.NewSyscallError("socketpair", err)
	}
	defer unix.Close(pair[0])
	theirs := os.NewFile(uintptr(pair[1]), "fusermount3")
	cmd := exec.Command("fusermount3", "-o", options, "--", point)
	// The program sends the descriptor over this socket. ExtraFiles start at descriptor 3.
	cmd.ExtraFiles = []*os.File{theirs}
	cmd.Env = append(os.Environ(), "_FUSE_COMMFD=3")
	out, err := cmd.CombinedOutput()
	err = errors.Join(err, theirs.Close())
	if err != nil {
		return -1, programError(out, err)
	}
	return receiveFD(pair[0])
}

// Unmount calls umount2(2), and runs fusermount3 if the user lacks the privilege. Of the flags,
// only MNT_DETACH applies then. It returns EBUSY if the mount is in use.
func Unmount(point string, flags int) error {
	err := unix.Unmount(point, flags)
	if !errors.Is(err, unix.EPERM) || os.Geteuid() == 0 {
		return err
	}
	args := []string{"-u"}
	if flags&unix.MNT_DETACH != 0 {
		args = append(args, "-z")
	}
	out, err := exec.Command("fusermount3", append(args, "--", point)...).CombinedOutput()
	switch {
	case err == nil:
		return nil
	case strings.Contains(string(out), "busy"):
		return unix.EBUSY
	}
	return programError(out, err)
}

// programError adds the output of fusermount3 to the error of running it.
func programError(out []byte, err error) error {
	message := strings.TrimPrefix(strings.TrimSpace(string(out)), "fusermount3: ")
	if message == "" {
		return fmt.Errorf("fusermount3: %w", err)
	}
	return fmt.Errorf("fusermount3: %s: %w", message, err)
}

// receiveFD takes one descriptor from a socket.
func receiveFD(sock int) (int, error) {
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := unix.Recvmsg(sock, make([]byte, 1), control, unix.MSG_CMSG_CLOEXEC)
	if err != nil {
		return -1, os.NewSyscallError("recvmsg", err)
	}
	messages, err := unix.ParseSocketControlMessage(control[:n])
	if err != nil || len(messages) == 0 {
		return -1, errors.Join(errors.New("fusermount3 sent no descriptor"), err)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		return -1, errors.Join(errors.New("fusermount3 sent no descriptor"), err)
	}
	return fds[0], nil
}
