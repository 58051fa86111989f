package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
)

// podBase is the host's ID of a pod's user and group 0.
const podBase = 100_000

// PodCommand returns a command that runs as root of a new user namespace.
func PodCommand(name string, args ...string) *exec.Cmd {
	ids := []syscall.SysProcIDMap{{ContainerID: 0, HostID: podBase, Size: 65536}}
	cmd := exec.Command(name, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids,
		GidMappingsEnableSetgroups: true, Credential: &syscall.Credential{},
	}
	return cmd
}

// BindForPod binds a directory with a pod's ID map, as a container runtime does.
func BindForPod(t *testing.T, dir string) (point string, err error) {
	t.Helper()
	pod := PodCommand("cat")
	in, err := pod.StdinPipe()
	must(t, errors.Join(err, pod.Start()))
	userns, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", pod.Process.Pid))
	must(t, errors.Join(err, in.Close(), pod.Wait()))
	defer userns.Close()
	tree, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	must(t, err)
	defer unix.Close(tree)
	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(userns.Fd())}
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &attr); err != nil {
		return "", err
	}
	point = TempDir(t)
	must(t, os.Chmod(point, 0o755))
	must(t, unix.MoveMount(tree, "", unix.AT_FDCWD, point, unix.MOVE_MOUNT_F_EMPTY_PATH))
	t.Cleanup(func() { _ = unix.Unmount(point, unix.MNT_DETACH) })
	return point, nil
}

// InPod runs a script as a pod's root. Its function "as UID GID GROUPS" runs a command as a user.
func InPod(t *testing.T, dir, script string) string {
	t.Helper()
	const prelude = `cd "$0"; umask 022
as() { ids="--reuid=$1 --regid=$2 --groups=$3"; shift 3; setpriv $ids "$@" 2>/dev/null || echo "denied: $*"; }
`
	out, err := PodCommand("sh", "-ec", prelude+script, dir).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}

// NeedIDMappedFUSE skips the test on a kernel without ID-mapped FUSE mounts.
func NeedIDMappedFUSE(t *testing.T) {
	t.Helper()
	testkit.NeedPrograms(t, "setpriv")
	var name unix.Utsname
	var major, minor int
	must(t, unix.Uname(&name))
	_, err := fmt.Sscanf(unix.ByteSliceToString(name.Release[:]), "%d.%d", &major, &minor)
	if must(t, err); major*100+minor < 612 {
		t.Skip("ID-mapped FUSE mounts need Linux 6.12")
	}
}
