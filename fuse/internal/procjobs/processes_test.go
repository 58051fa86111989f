package procjobs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/top"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestAncestor(t *testing.T) {
	if own, err := os.Readlink("/proc/self"); err != nil || own != fmt.Sprint(os.Getpid()) {
		t.Skip("/proc does not show this process")
	}
	// The step says who it is, and lives until its input ends. The job says when its starter has
	// ended.
	const step = `sh -c 'echo $$; read _ <&3'`
	for _, c := range []struct {
		name, command   string
		itself, adopted bool
	}{
		{"child", step + " &", false, false},
		{"child in its own session", "setsid " + step + " &", false, false},
		{"orphan", "(" + step + " &);", true, false},
		{"orphan whose session has no leader", `setsid -w sh -c "` + `sh -c 'echo \$\$; read _ <&3' &";`, true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			job := exec.Command("sh", "-c", "exec 3<&0; read _; "+c.command+" echo 0; read _")
			job.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
			in, inErr := job.StdinPipe()
			out, outErr := job.StdoutPipe()
			check(t, errors.Join(inErr, outErr, job.Start()))
			t.Cleanup(func() { _, _ = in.Close(), job.Wait() }) // Its last read fails.
			ticks := loss.Ticks()
			testkit.Eventually(t, "the next tick", func() bool { return loss.Ticks() > ticks })
			_, err := io.WriteString(in, "\n")
			check(t, err)
			var first, second uint32
			_, err = fmt.Fscan(out, &first, &second)
			check(t, err)
			pid, want := max(first, second), uint32(job.Process.Pid)
			if c.itself {
				want = pid
			}
			if got := new(Host).Ancestor(pid, ticks); got.PID != want || !got.SameUser || got.Adopted != c.adopted {
				t.Errorf("got %+v, want process %d", got, want)
			}
		})
	}
}

func TestDirectoryOfAGroup(t *testing.T) {
	point := t.TempDir()
	own := filepath.Join(point, "a", "b", "daemon")
	check(t, errors.Join(os.MkdirAll(own, 0o755), os.MkdirAll(filepath.Join(point, "a", "another", "daemon"), 0o755)))
	check(t, os.WriteFile(own+"/cgroup.procs", fmt.Appendln(nil, os.Getpid()), 0o644))
	for _, c := range []struct{ name, mountRoot, path, want string }{
		{"the whole hierarchy", "/", "/x/y", "/x/y"},
		{"a part of it", "/docker/1", "/docker/1/y", "/y"},
		{"beside that part", "/docker/1", "/docker/12", ""},
		{"above the namespace", "/", "/../x", ""},
		{"a mount from outside the namespace", "/../..", "/x", "/a/b/x"},
		{"above the namespace in such a mount", "/../..", "/../x", "/a/x"},
	} {
		h := findHierarchies("0::/daemon\n", []mountinfo.Mount{{Type: "cgroup2", Point: point, Root: c.mountRoot}})[0]
		if dir, ok := h.directory(c.path); ok != (c.want != "") || ok && dir != point+c.want {
			t.Errorf("%s: got %q, %t", c.name, dir, ok)
		}
	}
}

func TestBatchJobOutOfReachIsKnownByItsPath(t *testing.T) {
	var h Host
	instance := func(path string) loss.Instance { return h.Instance(top.JobGroup{Path: path, Batch: true}) }
	first := instance("/no/such/job_1")
	if first&loss.BatchJob == 0 || first != instance("/no/such/job_1") || first == instance("/no/such/job_2") || h.Find(first, "") != "" {
		t.Errorf("the instance is %#x", first)
	}
}
