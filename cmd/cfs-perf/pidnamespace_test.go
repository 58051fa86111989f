package main

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestTracingInAPIDNamespaceSaysWhyNot(t *testing.T) {
	if os.Getpid() != 1 {
		testkit.NeedRoot(t)
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
		out, err := child.CombinedOutput()
		if child.ProcessState == nil {
			t.Skipf("cannot create a PID namespace: %v", err)
		}
		if err != nil {
			t.Errorf("%v: %s", err, out)
		}
		return
	}
	for _, args := range [][]string{{"trace"}, {"flame", "-o", t.TempDir() + "/flame.svg"}} {
		if code, _, stderr := run(t, args...); code != 1 || !strings.Contains(stderr, "PID namespace") {
			t.Errorf("%s: exit %d, %q", args[0], code, stderr)
		}
	}
}
