package sandbox

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

const (
	childName     = "sandbox-child"
	noLandlockEnv = "SANDBOX_TEST_NO_LANDLOCK"
)

// TestMain runs the test binary as a confined child if it has that name.
func TestMain(m *testing.M) {
	if os.Args[0] != childName {
		os.Exit(m.Run())
	}
	if os.Args[1] == "parent" {
		cmd := child("wait")
		cmd.Stdin, cmd.Stdout, cmd.ExtraFiles = os.Stdin, os.Stdout, []*os.File{os.NewFile(3, "")}
		runtime.LockOSThread()
		fmt.Println(cmd.Run())
		return
	}
	if os.Getenv(noLandlockEnv) != "" {
		refuseLandlock()
	}
	if err := Enter(Policy{Files: 1, MemoryBytes: 1 << 30}); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	fmt.Println(os.Getpid())
	if os.Args[1] == "probe" {
		probe(os.Args[2], os.Args[3])
	}
	io.Copy(io.Discard, os.Stdin)
}

// refuseLandlock makes the kernel look like one without Landlock.
func refuseLandlock() {
	runtime.LockOSThread()
	err := errors.Join(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), installFilter([]unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_LANDLOCK_CREATE_RULESET, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EOPNOTSUPP)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}))
	if err != nil {
		panic(err)
	}
}

// probe prints each operation with an unexpected outcome. dir and testPID are the test's own.
func probe(dir, testPID string) {
	if data, err := os.ReadFile(Path(0)); string(data) != "given" {
		fmt.Printf("the inherited file reads as %q, %v\n", data, err)
	}
	if os.Getenv("SANDBOX_TEST") != "" {
		fmt.Println("the environment is inherited")
	}
	pid, _ := strconv.Atoi(testPID)
	other := filepath.Join(dir, "other")
	second := func(_ any, err error) error { return err }
	for name, err := range map[string]error{
		"read another file":       second(unix.Open(other, unix.O_RDONLY, 0)),
		"read another descriptor": second(unix.Read(firstFile+1, make([]byte, 1))),
		"list a directory":        second(os.ReadDir(dir)),
		"create a file":           second(os.Create(filepath.Join(dir, "new"))),
		"write the given file":    second(unix.Open(Path(0), unix.O_WRONLY, 0)),
		"truncate the given file": second(unix.Open(Path(0), unix.O_RDONLY|unix.O_TRUNC, 0)),
		"chmod":                   os.Chmod(other, 0o777),
		"remove":                  os.Remove(other),
		"read a command line":     second(os.ReadFile("/proc/" + testPID + "/cmdline")),
		"use another root":        second(os.ReadFile("/proc/" + testPID + "/root" + other)),
		"read the environment":    second(os.ReadFile("/proc/" + testPID + "/environ")),
		"create a TCP socket":     second(unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)),
		"create a unix socket":    second(unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM, 0)),
		"kill":                    unix.Kill(pid, 0),
		"tgkill":                  unix.Tgkill(pid, pid, 0),
		"start a process":         second(syscall.ForkExec(self, []string{childName, "wait"}, nil)),
		"raise a limit":           unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{Cur: 1, Max: 1}),
		"map too much memory":     second(unix.Mmap(-1, 0, 2<<30, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANON)),
	} {
		if err == nil {
			fmt.Println("allowed:", name)
		}
	}
	fmt.Println("done")
}

func child(args ...string) *exec.Cmd {
	return &exec.Cmd{Path: self, Args: append([]string{childName}, args...), Stderr: os.Stderr}
}

func withoutLandlock(cmd *exec.Cmd) { cmd.Env = append(os.Environ(), noLandlockEnv+"=1") }

func unprivileged(cmd *exec.Cmd) {
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	}
}

// start starts a child with the files "given" and "other" in dir, which only its user may read. The
// child's standard input stays open until the test ends.
func start(t *testing.T, cmd *exec.Cmd, dir string) (out *bufio.Reader, firstLine string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"given", "other"} {
		must(os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600))
		f, err := os.Open(filepath.Join(dir, name))
		must(err)
		defer f.Close()
		if cmd.SysProcAttr != nil {
			must(f.Chown(int(cmd.SysProcAttr.Credential.Uid), -1))
		}
		cmd.ExtraFiles = append(cmd.ExtraFiles, f)
	}
	stdin, keepOpen, err := os.Pipe()
	must(err)
	defer stdin.Close()
	cmd.Stdin = stdin
	stdout, err := cmd.StdoutPipe()
	must(err)
	must(cmd.Start())
	t.Cleanup(func() {
		keepOpen.Close()
		cmd.Wait()
	})
	out = bufio.NewReader(stdout)
	firstLine, err = out.ReadString('\n')
	must(err)
	return out, strings.TrimSpace(firstLine)
}

func TestConfinement(t *testing.T) {
	t.Setenv("SANDBOX_TEST", "1")
	setups := []func(*exec.Cmd){func(*exec.Cmd) {}}
	if os.Geteuid() == 0 {
		setups = append(setups, withoutLandlock)
		if ruleset, err := createRuleset(); err == nil {
			unix.Close(ruleset)
			setups = append(setups, unprivileged)
		}
	}
	for _, setUp := range setups {
		dir := t.TempDir()
		cmd := child("probe", dir, strconv.Itoa(os.Getpid()))
		setUp(cmd)
		out, pid := start(t, cmd, dir)
		if pid != strconv.Itoa(cmd.Process.Pid) {
			t.Fatalf("the child says: %s", pid)
		}
		for line := ""; line != "done\n"; {
			var err error
			if line, err = out.ReadString('\n'); err != nil {
				t.Fatal(err)
			} else if line != "done\n" {
				t.Error(line)
			}
		}
		threads, _ := filepath.Glob("/proc/" + pid + "/task/*/status")
		if len(threads) == 0 {
			t.Error("the child has no threads")
		}
		for _, name := range threads {
			status, err := os.ReadFile(name)
			for _, want := range []string{"CapPrm:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2"} {
				if !strings.Contains(string(status), want) {
					t.Errorf("%s lacks %q (%v)", name, want, err)
				}
			}
		}
	}
}

func TestChildDiesWithParent(t *testing.T) {
	parent := child("parent")
	out, pid := start(t, parent, t.TempDir())
	if _, err := strconv.Atoi(pid); err != nil {
		t.Fatalf("the child says: %s", pid)
	}
	if err := parent.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	// The pipe ends only when the child has exited too.
	if rest, err := io.ReadAll(out); err != nil || len(rest) > 0 {
		t.Errorf("got %q, %v; want the end of the output", rest, err)
	}
}

func TestRefusesWithoutConfinement(t *testing.T) {
	cmd := child("wait")
	withoutLandlock(cmd)
	unprivileged(cmd)
	if _, got := start(t, cmd, t.TempDir()); !strings.Contains(got, "the kernel does not provide Landlock") {
		t.Errorf("without Landlock, the child says: %s", got)
	}
	cmd = child("wait")
	cmd.Env = []string{stageEnv + "=1"}
	if _, got := start(t, cmd, t.TempDir()); !strings.Contains(got, "not confined") {
		t.Errorf("with %s set, the child says: %s", stageEnv, got)
	}
}
