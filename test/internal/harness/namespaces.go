package harness

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
)

// StageEnv is "host" in the child of InNamespaces, and "guest" in a virtual machine.
const StageEnv = "CLAUDEFS_TEST_NFS_STAGE"

// InNamespaces is like InIdleChild, but the child has its own network and /run. Gateways use port
// 111 and rpcbind's socket, and must not reach those of the machine.
func InNamespaces(t *testing.T) bool {
	t.Helper()
	if os.Getenv(StageEnv) == "host" {
		must(t, unix.Mount("tmpfs", "/run", "tmpfs", 0, ""))
		Output(t, "ip", "link", "set", "lo", "up")
		return false
	}
	testkit.NeedFUSE(t)
	Parallel(t, IdleShare)
	cmd := StageCommand(t, "host")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Run())
	return true
}

// StageCommand returns the command that runs this test's next process, after an optional wrapper.
func StageCommand(t *testing.T, stage string, wrapper ...string) *exec.Cmd {
	self, err := os.Executable()
	must(t, err)
	run := "^" + t.Name() + "$"
	if _, subtests, ok := strings.Cut(flag.Lookup("test.run").Value.String(), "/"); ok {
		run += "/" + subtests
	}
	argv := append(wrapper, self, "-test.v", "-test.run="+run)
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") {
			argv = append(argv, fmt.Sprint("-", f.Name, "=", f.Value))
		}
	})
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), StageEnv+"="+stage, BinaryEnv+"="+Binary(t))
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	return cmd
}
