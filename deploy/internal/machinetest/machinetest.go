package machinetest

import (
	"bytes"
	_ "embed"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

//go:embed machine.sh
var script string

// Need returns a variable that hack/aws-test.sh sets. It skips the test if that is empty, and fails
// it if the test could reach a network.
func Need(t *testing.T, variable string) string {
	t.Helper()
	if os.Getenv("AWS_TEST_DEBIAN") == "" {
		t.Skip(`"make aws-test" runs this test`)
	}
	if os.Getenv(variable) == "" {
		t.Skipf("%s is not set: moto needs micromamba, because Debian has no package of it", variable)
	}
	links, err := net.Interfaces()
	must(t, err)
	for _, link := range links {
		if link.Flags&net.FlagUp != 0 && link.Flags&net.FlagLoopback == 0 {
			t.Fatalf("the network namespace has the interface %s, want only loopback", link.Name)
		}
	}
	return os.Getenv(variable)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Machine is a running container. Its /usr/local/bin/test-binary is the test's executable.
type Machine struct {
	t    *testing.T
	init *exec.Cmd
}

// Start boots a machine whose sshd listens on port 22 of the given addresses, and adds those to
// the loopback interface. The machine ends with the test.
func Start(t *testing.T, addrs ...string) *Machine {
	t.Helper()
	debian := Need(t, "AWS_TEST_DEBIAN")
	exe, err := os.Executable()
	must(t, err)
	var log bytes.Buffer
	m := &Machine{t, exec.Command("bash", slices.Concat([]string{"-c", script, "machine", t.TempDir(), debian, exe}, addrs)...)}
	m.init.Stdout, m.init.Stderr = &log, &log
	m.init.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC, Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWCGROUP,
		UseCgroupFD: true, CgroupFD: newCgroup(t), Setsid: true, Pdeathsig: syscall.SIGKILL,
	}
	must(t, m.init.Start())
	t.Cleanup(func() {
		var journal string
		if t.Failed() {
			journal, _ = m.Try("", "journalctl -n 60")
		}
		m.Kill()
		if t.Failed() {
			t.Logf("output of the machine:\n%s%s", &log, journal)
		}
	})
	testkit.Eventually(t, "the machine's sshd", func() bool {
		// Until systemd runs, the root directory is still that of this machine.
		name, _ := os.ReadFile("/proc/" + strconv.Itoa(m.init.Process.Pid) + "/comm")
		if string(name) != "systemd\n" {
			return false
		}
		_, err := m.Try("", "systemctl is-active ssh")
		return err == nil
	})
	return m
}

// newCgroup returns a descriptor of a new child of this process's control group.
func newCgroup(t *testing.T) int {
	root := "/sys/fs/cgroup"
	if _, err := os.Stat(root + "/unified"); err == nil {
		root += "/unified"
	}
	groups, err := os.ReadFile("/proc/self/cgroup")
	must(t, err)
	_, own, _ := strings.Cut(string(groups), "0::")
	own, _, _ = strings.Cut(own, "\n")
	path, err := os.MkdirTemp(root+own, "claudefs-test-")
	must(t, err)
	t.Cleanup(func() {
		var dirs []string
		must(t, filepath.WalkDir(path, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		}))
		for _, dir := range slices.Backward(dirs) {
			must(t, os.Remove(dir))
		}
	})
	dir, err := os.Open(path)
	must(t, err)
	t.Cleanup(func() { dir.Close() })
	return int(dir.Fd())
}

// Kill ends all processes of the machine.
func (m *Machine) Kill() {
	m.init.Process.Kill()
	m.init.Wait()
}

// Try runs a shell script in the machine, and returns its output.
func (m *Machine) Try(input, script string, args ...string) (string, error) {
	cmd := exec.Command("nsenter", append([]string{"--target", strconv.Itoa(m.init.Process.Pid), "--all", "sh", "-ec", script, "sh"}, args...)...)
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root"}
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// Shell is like Try, but fails the test after an error.
func (m *Machine) Shell(input, script string, args ...string) string {
	m.t.Helper()
	out, err := m.Try(input, script, args...)
	if err != nil {
		m.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}
