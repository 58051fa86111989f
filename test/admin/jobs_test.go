package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// controlGroups creates a control group whose name ends with a suffix, and groups below it. It
// returns the files through which a process joins those.
func controlGroups(t *testing.T, suffix string, names ...string) (procs []string) {
	root := "/sys/fs/cgroup"
	if _, err := os.Stat(root + "/unified"); err == nil {
		root += "/unified"
	}
	parent, err := os.MkdirTemp(root, "claudefs-test-*"+suffix)
	if err != nil {
		t.Skipf("cannot create a control group: %v", err)
	}
	t.Cleanup(func() { must(t, os.Remove(parent)) })
	for _, name := range names {
		dir := filepath.Join(parent, name)
		must(t, os.Mkdir(dir, 0o755))
		// The children of a killed shell leave it a little later.
		t.Cleanup(func() {
			testkit.Eventually(t, "the control group is empty", func() bool { return os.Remove(dir) == nil })
		})
		procs = append(procs, dir+"/cgroup.procs")
	}
	return procs
}

// jobCommand returns a shell that runs a script as user 1000 in a control group.
func jobCommand(procs, dir, script string) *exec.Cmd {
	cmd := exec.Command("bash", "-ec", `echo $$ >"$0"; exec setpriv --clear-groups --regid 1000 --reuid 1000 bash -ec "$1"`, procs, script)
	cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// startJob runs a jobCommand until the result is called or the test ends.
func startJob(t *testing.T, procs, dir, script string) (stop func()) {
	cmd := jobCommand(procs, dir, script)
	must(t, cmd.Start())
	stop = func() {
		if cmd.ProcessState == nil {
			must(t, syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL))
			_ = cmd.Wait() // It reports the signal.
		}
	}
	t.Cleanup(stop)
	return stop
}

// jobs runs three jobs of one user on two mounts.
func (v *volumeTest) jobs() {
	t, groups := v.T, controlGroups(v.T, "_slurmstepd.scope", "job_1", "job_2", "job_3")
	must(t, os.Chmod(v.a, 0o777))
	const busy, quiet = `while :; do echo x >busy-$$; sleep 0.01; done`, `while :; do echo x >quiet-$$; sleep 0.4; done`
	stop := startJob(t, groups[0], v.a, quiet)
	startJob(t, groups[1], v.a, busy)
	startJob(t, groups[1], v.b, busy)
	startJob(t, groups[2], v.b, quiet)
	var sample admin.Activity
	testkit.Eventually(t, "top shows the three jobs", func() bool {
		text := v.admin("top", "--by", "job", "--count", "1", "--interval", "1s", "--json")
		must(t, json.Unmarshal([]byte(text), &sample))
		// The first samples can still show the test's own earlier work on both mounts.
		return strings.Count(text, "slurm:") == 3 && strings.HasPrefix(sample.Jobs[0].Job, "slurm:") && len(sample.Jobs[0].Clients) == 2
	})
	if j := sample.Jobs[0]; j.Job != "slurm:2" || j.UID != 1000 || j.Waiting <= 0 || j.Rates.WriteBytesPerSecond <= 0 {
		t.Errorf("the busiest job is %+v", j)
	}
	stop()

	// The user cannot reach the directory of the binary.
	program, err := os.Open(harness.Binary(t))
	must(t, err)
	defer program.Close()
	own := jobCommand(groups[0], v.b, "head -c 5000 /dev/zero >own; sync own; /proc/self/fd/3 stats --json")
	own.ExtraFiles = []*os.File{program}
	out, err := own.CombinedOutput()
	var stats struct {
		Job     string
		Written int `json:"written_bytes"`
	}
	if err = errors.Join(err, json.Unmarshal(out, &stats)); err != nil || stats.Job != "slurm:1" || stats.Written != 5000 {
		t.Errorf("the job's own totals on the second mount: %s: %v", out, err)
	}
	harness.WantText(t, harness.Shell(t, v.a, fmt.Sprint(harness.Binary(t), " stats --job slurm:1")), "Not counted")
	harness.WantText(t, harness.Shell(t, v.a, fmt.Sprint(harness.Binary(t), " stats --job slurm:4")), "does not know job slurm:4")
}
