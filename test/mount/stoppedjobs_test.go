package mount

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/proxy"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/wire"
)

// shell is a process that runs the commands that it is given.
type shell struct {
	cmd     *exec.Cmd
	in      io.Writer
	results *bufio.Scanner
}

func startShell(t *testing.T, attr *syscall.SysProcAttr, inherited ...*os.File) *shell {
	cmd := exec.Command("sh")
	cmd.Stderr, cmd.SysProcAttr, cmd.Dir, cmd.ExtraFiles = t.Output(), attr, "/", inherited
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	must(t, errors.Join(inErr, outErr, cmd.Start()))
	s := &shell{cmd, in, bufio.NewScanner(out)}
	t.Cleanup(s.end)
	return s
}

func (s *shell) end() { _, _ = s.cmd.Process.Kill(), s.cmd.Wait() }

// succeeds runs a command in a child process.
func (s *shell) succeeds(format string, args ...any) bool {
	return s.succeedsItself("("+format+")", args...)
}

// succeedsItself runs a command in the shell's own process.
func (s *shell) succeedsItself(format string, args ...any) bool {
	fmt.Fprintf(s.in, "{ "+format+"; } >&2; echo $?\n", args...)
	return s.results.Scan() && s.results.Text() == "0"
}

// jobMachine is a mount whose jobs run in real control groups.
type jobMachine struct {
	*recoverable
	c      *cluster.Cluster
	groups string // the directory of the test's own control group
	tool   string // a copy of cfs that every user can run
	source string // a file that is too large to be committed with its metadata
}

func newJobMachine(t *testing.T, c *cluster.Cluster, args ...string) *jobMachine {
	harness.NeedTransport(t, args)
	mounts, err := mountinfo.Read()
	must(t, err)
	at := slices.IndexFunc(mounts, func(m mountinfo.Mount) bool { return m.Type == "cgroup2" && m.Root == "/" })
	if at < 0 {
		t.Skip("version 2 of control groups is not mounted")
	}
	groups, err := os.MkdirTemp(mounts[at].Point, "cfs-test-")
	if err != nil {
		t.Skipf("cannot create a control group: %v", err)
	}
	t.Cleanup(func() { removeGroup(t, groups) })
	public := harness.TempDir(t)
	m := &jobMachine{c: c, groups: groups, tool: public + "/cfs", source: public + "/source"}
	m.recoverable = &recoverable{T: t, binary: harness.Binary(t), point: public + "/mnt"}
	tool, err := os.ReadFile(m.binary)
	must(t, errors.Join(err, os.Chmod(public, 0o755), os.Mkdir(m.point, 0o755)))
	must(t, errors.Join(os.WriteFile(m.tool, tool, 0o755), os.WriteFile(m.source, posixcheck.Content(1, 1<<20), 0o644)))
	pattern := "--job-pattern=batch=/" + filepath.Base(groups) + "/job-{id}"
	m.args = append([]string{"mount", m.point, "--foreground", "--tls=off", "--server", c.Addrs()[0], pattern}, args...)
	t.Cleanup(func() { _ = unix.Unmount(m.point, unix.MNT_FORCE|unix.MNT_DETACH) })
	m.prepare()()
	must(t, os.Chmod(m.point, 0o777))
	return m
}

// removeGroup removes a control group and those below it, whose processes have been killed.
func removeGroup(t *testing.T, dir string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			removeGroup(t, filepath.Join(dir, e.Name()))
		}
	}
	testkit.Eventually(t, "the removal of "+dir, func() bool { return unix.Rmdir(dir) != unix.EBUSY })
}

// login starts a user's shell in a control group. The inherited files are its descriptors from 3
// on.
func (m *jobMachine) login(uid uint32, group string, inherited ...*os.File) *shell {
	return startShell(m.T, m.loginAttr(uid, group), inherited...)
}

func (m *jobMachine) loginAttr(uid uint32, group string) *syscall.SysProcAttr {
	must(m.T, os.MkdirAll(m.groups+"/"+group, 0o755))
	dir := posixcheck.Open(m.T, m.groups+"/"+group, os.O_RDONLY, 0)
	return &syscall.SysProcAttr{Setsid: true, UseCgroupFD: true, CgroupFD: int(dir.Fd()), Credential: &syscall.Credential{Uid: uid, Gid: uid}}
}

// crashAfterWrites has each job append to a synced file of its own, and replaces the daemon before
// that data can be stored.
func (m *jobMachine) crashAfterWrites(files map[string]*shell) {
	next := m.prepare()
	for name, job := range files {
		m.want(job.succeedsItself("exec 5>%s/%s && echo synced >&5 && sync %[1]s/%[2]s", m.point, name), "the first write of "+name)
	}
	must(m.T, m.c.Pause(1))
	for name, job := range files {
		m.want(job.succeedsItself("cat %s >&5 && exec 5>&-", m.source), "the second write of "+name)
	}
	_ = m.signal(unix.SIGKILL)
	must(m.T, m.c.Resume(1))
	next()
}

func (m *jobMachine) want(holds bool, what string) {
	m.Helper()
	if !holds {
		m.Errorf("not so: %s", what)
	}
}

// isFree reports whether a job can create and remove a name.
func (m *jobMachine) isFree(job *shell) bool {
	return job.succeeds("mkdir %s/probe && rmdir %[1]s/probe", m.point)
}

// listed returns the jobs and the files that "cfs losses" shows to a caller.
func (m *jobMachine) listed(caller *shell) (jobs, files []string) {
	fmt.Fprintf(caller.in, "%s losses %s --json | tr -d '\\n'; echo\n", m.tool, m.point)
	caller.results.Scan()
	var result struct {
		Mounts []struct {
			StoppedJobs []struct{ Job string }  `json:"stopped_jobs"`
			LostFiles   []struct{ Path string } `json:"lost_files"`
		}
	}
	must(m.T, json.Unmarshal(caller.results.Bytes(), &result))
	for _, j := range result.Mounts[0].StoppedJobs {
		jobs = append(jobs, filepath.Base(j.Job))
	}
	for _, f := range result.Mounts[0].LostFiles {
		files = append(files, strings.TrimPrefix(f.Path, m.point))
	}
	slices.Sort(jobs)
	slices.Sort(files)
	return jobs, files
}

func TestJobStopsAfterALoss(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes = 1 })
	run := func(name string, scenario func(*jobMachine), args ...string) {
		onJobMachines(t, c, map[string]func(*jobMachine){name: scenario}, args...)
	}
	run("recovered", func(m *jobMachine) { stopLogin(m, "first") })
	run("mounted again", func(m *jobMachine) { stopLogin(m, "second") }, harness.OverURing)
	run("batch job", stopBatchJob)
	run("inherited descriptor", stopHeir)
	run("mappable file", stopMapper)
	t.Run("committed without a reply", commitWithoutReply)
}

func stopLogin(m *jobMachine, name string) {
	job, neighbour, otherLogin := m.login(1001, "login"), m.login(1002, "login"), m.login(1001, "other-login")
	otherLoser, admin := m.login(1003, "service"), m.login(0, "admin")
	in := func(s *shell, command string) bool { return s.succeeds("cd %s/%s && %s", m.point, name, command) }
	m.want(job.succeeds("mkdir -m 777 %s/%s", m.point, name) && in(job, "echo input >in && mkdir dir && sync in . .."), "the setup")
	m.want(job.succeedsItself("exec 6>%s/%s/log && sync %[1]s/%[2]s/log", m.point, name), "the job opens its log")
	m.crashAfterWrites(map[string]*shell{name + "/out": job, name + "/others": otherLoser})

	for _, change := range []string{
		"touch done", "mkdir new", "ln in link", "ln -s in link", "mkfifo fifo", "mv in moved", "rm in", "rmdir dir", "echo >>in", "truncate -s 0 in",
		"touch -c in", "chmod 600 in", "chmod 700 dir", "sync .", "setsid -w touch done",
	} {
		for range 2 { // No attempt uses the error up.
			m.want(!in(job, change), change+" fails")
		}
	}
	listsProcess := func(s *shell) bool {
		return admin.succeeds(`%s losses %s | grep -qE 'PID( [0-9]+)* %d\b'`, m.tool, m.point, s.cmd.Process.Pid)
	}
	m.want(listsProcess(job) && !listsProcess(neighbour), "the list has the job's process, and no other user's")
	m.want(in(job, "grep -q input in && ls >/dev/null && flock in true && sync in"), "the job reads and locks")
	if !slices.Contains(m.args, harness.OverURing) { // A new mount ends all descriptors.
		m.want(job.succeeds("echo failed >&6 && grep -q failed %s/%s/log", m.point, name), "the job logs the error")
	}
	m.want(m.isFree(neighbour) && m.isFree(otherLogin) && m.isFree(m.login(1001, "login")), "other users and logins are free")
	for _, publish := range []string{"sync out", "mv out moved", "ln out link"} {
		m.want(!in(otherLogin, publish) && !in(admin, publish), publish+" fails for everybody")
	}
	harness.AwaitText(m.T, m.c, "status", "has stopped 2 jobs after a loss")

	jobs, files := m.listed(otherLogin)
	m.want(slices.Equal(jobs, []string{"login"}) && slices.Equal(files, []string{"/" + name + "/out"}), fmt.Sprint("a user sees their own losses: ", jobs, files))
	jobs, files = m.listed(admin)
	m.want(len(jobs) == 2 && len(files) == 2, fmt.Sprint("root sees all: ", jobs, files))
	clear := m.tool + " losses clear " + m.point
	m.want(neighbour.succeeds(clear) && otherLogin.succeeds(clear+" --this-job") && !m.isFree(job), "only its user frees the job")
	m.want(admin.succeeds("unshare --pid --fork "+clear) && !m.isFree(job), "a container's root frees no other job")
	m.want(otherLogin.succeeds(clear) && m.isFree(job) && in(job, "mv out moved") && !m.isFree(otherLoser), "a user frees their own job and file")

	otherLoser.end()
	testkit.Eventually(m.T, "the end of the warning", func() bool { return !strings.Contains(harness.Admin(m.T, m.c, "status"), "has stopped") })
	m.want(!in(admin, "sync others") && in(admin, "echo new >others && sync others && mv others rewritten"), "emptying a file ends its loss")
}

func stopBatchJob(m *jobMachine) {
	step, service, admin := m.login(1001, "job-7/step-0"), m.login(1001, "service"), m.login(0, "admin")
	m.crashAfterWrites(map[string]*shell{"of-step": step, "of-service": service})
	m.want(!m.isFree(service), "the service sees its loss")
	step.end()
	service.end()
	removeGroup(m.T, m.groups+"/job-7/step-0")
	testkit.Eventually(m.T, "the end of the service", func() bool { return strings.Contains(harness.Admin(m.T, m.c, "status"), "has stopped 1 job after") })
	jobs, _ := m.listed(admin)
	m.want(slices.Equal(jobs, []string{"batch:7"}), fmt.Sprint("a batch job is stopped between its steps: ", jobs))
	later := m.login(1001, "job-7/step-1")
	m.want(!m.isFree(later) && m.isFree(m.login(1001, "job-8/step-0")), "only the job's later steps are stopped")
	later.end()
	removeGroup(m.T, m.groups+"/job-7")
	m.want(m.isFree(m.login(1001, "job-7/step-0")), "a requeued job is free")
}

// stopHeir loses what a job has written through a descriptor that its launcher has opened.
func stopHeir(m *jobMachine) {
	out := posixcheck.Open(m.T, m.point+"/redirected", os.O_WRONLY|os.O_CREATE, 0o644)
	earlier, job, next := m.login(1002, "earlier", out), m.login(1001, "job", out), m.prepare()
	m.want(earlier.succeedsItself("echo synced >&3"), "the first write")
	must(m.T, errors.Join(out.Sync(), m.c.Pause(1)))
	m.want(job.succeedsItself("cat %s >&3", m.source), "the second write")
	_ = m.signal(unix.SIGKILL)
	must(m.T, m.c.Resume(1))
	next()
	m.want(!m.isFree(job) && m.isFree(earlier), "only the job whose write was lost is stopped")
}

// stopMapper ends the mount of a job that may have stored to a mapping.
func stopMapper(m *jobMachine) {
	job, other := m.login(1001, "job"), m.login(1001, "other")
	m.want(job.succeedsItself("exec 5<>%s/mappable && sync %[1]s/mappable", m.point), "the setup")
	_ = m.signal(unix.SIGKILL)
	must(m.T, unix.Unmount(m.point, unix.MNT_FORCE|unix.MNT_DETACH))
	job.succeedsItself("exec 5>&-") // Nothing shows now whether it had a mapping.
	m.prepare()()
	jobs, files := m.listed(other)
	m.want(slices.Equal(jobs, []string{"job"}) && slices.Equal(files, []string{"/mappable"}), fmt.Sprint("both are listed: ", jobs, files))
	m.want(other.succeeds("sync %s/mappable", m.point), "another job can use the file")
}

// commitWithoutReply kills a daemon whose last command has taken effect.
func commitWithoutReply(t *testing.T) {
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Proxies = 1, true })
	var cutting atomic.Bool
	var attempts atomic.Int64
	c.Proxy(1).SetFates(func(r proxy.Request) proxy.Fate {
		cut := r.Op == wire.OpCommand && cutting.Load()
		if cut {
			attempts.Add(1)
		}
		return proxy.Fate{CutReply: cut}
	})
	m := newJobMachine(t, c)
	job, next := m.login(1001, "login"), m.prepare()
	m.want(job.succeeds("cd %s && mkdir d && touch d/input && sync d d/input", m.point), "the setup")
	cutting.Store(true)
	m.want(job.succeeds("rm %s/d/input", m.point), "the removal is queued")
	// The command is sent again only after the server has replied to it.
	testkit.Eventually(t, "a second attempt", func() bool { return attempts.Load() >= 2 })
	_ = m.signal(unix.SIGKILL)
	cutting.Store(false)
	next()
	m.want(job.succeeds("test ! -e %s/d/input", m.point) && m.isFree(job), "a change that took effect stops nobody")
}
