package mount

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// enter runs a shell under a command such as runuser, which gets the later commands until leave.
func (s *shell) enter(t *testing.T, command string) {
	fmt.Fprintf(s.in, "%s 'echo entered; exec sh'; echo left\n", command)
	if !s.results.Scan() || s.results.Text() != "entered" {
		t.Fatalf("%s has started no shell", command)
	}
}

func (s *shell) leave() {
	fmt.Fprintln(s.in, "exit")
	s.results.Scan()
}

// sudoer is login for a user who may become root with setpriv, as with sudo.
func (m *jobMachine) sudoer(uid uint32, group string) *shell {
	attr := m.loginAttr(uid, group)
	attr.AmbientCaps = []uintptr{unix.CAP_SETUID, unix.CAP_SETGID}
	return startShell(m.T, attr)
}

const (
	asRoot   = "setpriv --reuid 0 --regid 0 --clear-groups sh -c"
	asNobody = "runuser -u nobody -- sh -c"
)

// onJobMachines runs each scenario on a new mount of one server.
func onJobMachines(t *testing.T, c *cluster.Cluster, scenarios map[string]func(*jobMachine), args ...string) {
	for name, scenario := range scenarios {
		t.Run(name, func(t *testing.T) {
			m := newJobMachine(t, c, args...)
			// The cleanup kills the daemon first, and each close would then wait for its successor.
			defer func() { _ = unix.Unmount(m.point, unix.MNT_FORCE|unix.MNT_DETACH) }()
			scenario(m)
		})
	}
}

func TestSomebodyLearnsOfALoss(t *testing.T) {
	testkit.Long(t)
	testkit.NeedPrograms(t, "runuser", "su", "setpriv", "perl")
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes = 1 })
	// This precedes the mounts, because each would commit its closes for a second afterwards.
	harness.Admin(t, c, "volume", "create", "/lost")
	harness.Admin(t, c, "volume", "create", "/other")
	onJobMachines(t, c, map[string]func(*jobMachine){
		"step as root":         stopShellOfSudo,
		"step of root":         stopScriptOfRunuser,
		"job of a daemon":      spareDaemon,
		"next login":           stopNextLogin,
		"volumes":              stopRootAndContainers,
		"error in flight":      seeErrorOfCrash,
		"waiting for recovery": failWaitingChange,
	})
}

func stopShellOfSudo(m *jobMachine) {
	job, otherUser, rootBeside := m.sudoer(1001, "login"), m.sudoer(1002, "login"), m.login(0, "login")
	job.enter(m.T, asRoot)
	m.crashAfterWrites(map[string]*shell{"archive": job})
	job.leave()
	m.want(!m.isFree(job), "the shell is stopped")
	m.want(!job.succeeds("%s 'mkdir %s/next'", asRoot, m.point), "so is its next step")
	m.want(m.isFree(rootBeside), "root's own job in that group is free")
	m.want(otherUser.succeeds("%s 'mkdir %s/of-other-user'", asRoot, m.point), "so is another user's step")
	m.want(job.succeeds("%s losses clear %s", m.tool, m.point) && m.isFree(job), "the user clears the loss of their step")
}

func stopScriptOfRunuser(m *jobMachine) {
	script, otherScript := m.login(0, "cron"), m.login(0, "cron")
	// su starts a new session, and runuser does not.
	const viaSu = "su -s /bin/sh nobody -c"
	for i, command := range []string{asNobody, viaSu} {
		script.enter(m.T, command)
		m.crashAfterWrites(map[string]*shell{fmt.Sprint("of-step-", i): script})
		script.leave()
		m.want(!m.isFree(script) && m.isFree(otherScript), command+" stops its script, and no other")
		harness.ClearLosses(m.T, m.point)
	}
	m.crashAfterWrites(map[string]*shell{"of-script": script})
	m.want(!script.succeeds("%s 'mkdir %s/next'", viaSu, m.point), "a script's loss stops its step")
}

// spareDaemon has root's process start a job in a new session of its own group, as cron does.
func spareDaemon(m *jobMachine) {
	daemon := m.login(0, "cron")
	daemon.enter(m.T, "setsid -w setpriv --reuid 1001 --regid 1001 --clear-groups --inh-caps +setuid,+setgid --ambient-caps +setuid,+setgid sh -c")
	daemon.enter(m.T, asRoot)
	m.crashAfterWrites(map[string]*shell{"of-job": daemon})
	daemon.leave()
	m.want(!m.isFree(daemon), "the job is stopped")
	daemon.leave()
	m.want(m.isFree(daemon), "the daemon is free")
}

func stopNextLogin(m *jobMachine) {
	unaware, aware, closer := m.login(1001, "first"), m.login(1002, "first-of-other"), m.login(1003, "closer")
	m.want(closer.succeedsItself("exec 6>%s/open", m.point), "the setup")
	m.want(unaware.succeedsItself("exec 6>%s/unseen", m.point), "the setup")
	m.crashAfterWrites(map[string]*shell{"unseen": unaware, "seen": aware, "open": closer})
	next := m.login(1001, "second")
	m.want(m.isFree(next), "another login is free while the job runs")
	m.want(!aware.succeeds("sync %s/seen", m.point), "the other job's fsync fails")
	// dash would also close a saved copy of the descriptor.
	m.want(unaware.succeeds("exec perl -MPOSIX -e 'dup2(2, 6); _exit(0)'"), "dup2(2) and an exit drop the error of a close")
	m.want(!closer.succeeds("/bin/echo -n >&6"), "the third job's close fails")
	for _, job := range []*shell{unaware, aware, closer} {
		job.end()
	}
	// Neither an error nor another daemon ends the stop.
	for _, replace := range []func(){func() {}, m.prepare("--takeover"), m.crasher()} {
		replace()
		m.want(!m.isFree(next) && !m.isFree(m.login(1001, "third")), "the stop has passed to the user")
		m.want(m.isFree(m.login(1002, "second-of-other")), "a job whose fsync has failed leaves its user free")
		m.want(m.isFree(m.login(1003, "after-closer")), "so does one whose close has failed")
	}
	m.want(next.succeeds("%s losses %s | grep -q 'its user is stopped$'", m.tool, m.point), "the list says so")
	harness.AwaitText(m.T, m.c, "status", "has stopped 1 job after a loss")
	m.want(next.succeeds("%s losses clear --this-job %s", m.tool, m.point) && m.isFree(next), "a runner's hook clears it")
}

// crasher returns a function that kills the daemon, and starts the next.
func (m *jobMachine) crasher() func() {
	next := m.prepare()
	return func() {
		_ = m.signal(unix.SIGKILL)
		next()
	}
}

func stopRootAndContainers(m *jobMachine) {
	must(m.T, errors.Join(os.Chmod(m.point+"/lost", 0o777), os.Chmod(m.point+"/other", 0o777)))
	container := func(uid uint32, group string) *shell {
		attr := m.loginAttr(uid, group)
		attr.Cloneflags = unix.CLONE_NEWPID
		return startShell(m.T, attr)
	}
	isFreeIn := func(job *shell, volume string) bool {
		return job.succeeds("mkdir %s/%s/probe && rmdir %[1]s/%[2]s/probe", m.point, volume)
	}
	for name, start := range map[string]func(string) *shell{
		"root":      func(group string) *shell { return m.login(0, group) },
		"container": func(group string) *shell { return container(1001, group) },
	} {
		first := start(name + "-1")
		m.crashAfterWrites(map[string]*shell{"lost/of-" + name: first})
		first.end()
		next := start(name + "-2")
		m.want(!isFreeIn(next, "lost") && isFreeIn(next, "other"), name+" is stopped in the one volume")
		if name == "container" {
			m.want(isFreeIn(container(1002, "tenant"), "lost"), "another user's container is free")
			m.want(next.succeeds("%s losses clear %s/other", m.tool, m.point) && !isFreeIn(next, "lost"), "another volume gives no right to clear")
		}
		m.want(next.succeeds("%s losses %s/lost | grep -q of-%s", m.tool, m.point, name), name+" sees the lost file")
		m.want(next.succeeds("%s losses clear %s/lost", m.tool, m.point) && isFreeIn(next, "lost"), name+" clears the stop")
	}
}

// start runs a command in the shell's own process, and returns when that waits for the mount.
func (s *shell) start(t *testing.T, format string, args ...any) (succeeded func() bool) {
	fmt.Fprintf(s.in, "exec "+format+"\n", args...)
	awaitKernelStack(t, s.cmd.Process.Pid, "request_wait_answer")
	return func() bool { return s.cmd.Wait() == nil }
}

// seeErrorOfCrash kills the daemon during an fsync and a synchronous write.
func seeErrorOfCrash(m *jobMachine) {
	syncer, next := m.login(1001, "syncer"), m.prepare()
	m.want(syncer.succeedsItself("exec 5>%s/synced && echo synced >&5 && sync %[1]s/synced", m.point), "the setup")
	direct := posixcheck.Open(m.T, m.point+"/direct", os.O_WRONLY|os.O_CREATE|os.O_SYNC, 0o666)
	writeTo(m.T, direct, []byte("synced"))
	must(m.T, posixcheck.WriteFile(m.point+"/bystander", nil))
	bystander := posixcheck.Open(m.T, m.point+"/bystander", os.O_RDONLY, 0)
	writer := m.login(1002, "writer", direct)
	m.want(writer.succeedsItself("exec 5>%s/closed && echo synced >&5 && sync %[1]s/closed", m.point), "the other setup")
	must(m.T, m.c.Pause(1))
	m.want(writer.succeedsItself("cat %s >&5 && exec 5>&-", m.source), "the closed file's write")
	m.want(syncer.succeedsItself("cat %s >&5", m.source), "the buffered write")
	synced := syncer.start(m.T, "dd if=/dev/null conv=fsync status=none >&5")
	written := writer.start(m.T, "cat %s >&3", m.source)
	awaitKernelStack(m.T, syncer.cmd.Process.Pid, "fuse_fsync")
	awaitKernelStack(m.T, writer.cmd.Process.Pid, "fuse_perform_write")
	// A write that the daemon has not read yet would succeed with its successor. The kernel's queue
	// is in order, so the answer to this close shows that the daemon has read it.
	must(m.T, bystander.Close())
	_ = m.signal(unix.SIGKILL)
	must(m.T, m.c.Resume(1))
	next()
	m.want(!synced(), "the fsync fails")
	m.want(!written(), "the write fails")
	m.want(m.isFree(m.login(1001, "after-syncer")), "a job whose fsync has failed leaves its user free")
	m.want(m.isFree(m.login(1002, "after-writer")), "so does one whose only failed call was in flight")
	_, files := m.listed(m.login(0, "admin"))
	m.want(slices.Equal(files, []string{"/closed", "/synced"}), fmt.Sprint("a refused write is no loss: ", files))
}

func failWaitingChange(m *jobMachine) {
	job, other, otherUser, next := m.login(1001, "job"), m.login(1001, "other"), m.login(1002, "other-user"), m.prepare()
	m.want(job.succeedsItself("exec 5>%s/result && echo synced >&5 && sync %[1]s/result", m.point), "the setup")
	must(m.T, m.c.Pause(1))
	m.want(job.succeedsItself("cat %s >&5 && exec 5>&-", m.source), "the write")
	_ = m.signal(unix.SIGKILL)
	must(m.T, m.c.Resume(1))
	marked, unrelated := other.start(m.T, "mkdir %s/marker", m.point), otherUser.start(m.T, "mkdir %s/unrelated", m.point)
	next()
	m.want(!marked() && unrelated(), "only the user's own waiting change fails")
	m.want(m.isFree(m.login(1001, "later")), "a later change succeeds")
}

func TestJobThatLostNothingGoesOn(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes = 1 })
	for transport, args := range harness.Transports {
		onJobMachines(t, c, map[string]func(*jobMachine){
			transport + ", restarted":     func(m *jobMachine) { keepFilesOpen(m, false) },
			transport + ", mounted again": func(m *jobMachine) { keepFilesOpen(m, true) },
		}, args...)
	}
}

// keepFilesOpen kills the daemon while jobs have synced files open for reading and writing.
func keepFilesOpen(m *jobMachine, abort bool) {
	dir := m.point + "/" + filepath.Base(m.Name())
	dir = strings.NewReplacer(",", "", " ", "").Replace(dir)
	must(m.T, errors.Join(os.Mkdir(dir, 0o777), os.Chmod(dir, 0o777), harness.SyncPath(dir)))
	service, closer, next := m.login(1001, "service"), m.login(1002, "closer"), m.prepare()
	rotator, admin := m.login(1003, "rotator"), m.login(1004, "bystander")
	for name, job := range map[string]*shell{"db": service, "closed": closer} {
		m.want(job.succeedsItself("exec 5<>%s/%s && echo synced >&5 && sync %[1]s/%[2]s", dir, name), "the setup")
	}
	mapped := posixcheck.Open(m.T, dir+"/mapped", os.O_RDWR|os.O_CREATE, 0o644)
	must(m.T, errors.Join(mapped.Truncate(4096), mapped.Sync()))
	pages, err := unix.Mmap(int(mapped.Fd()), 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(m.T, err)
	defer func() { _ = unix.Munmap(pages) }()
	m.want(rotator.succeeds("mkdir %s/d && rmdir %[1]s/d && sync %[1]s && ls -l %[1]s >/dev/null", dir), "the mount leases the directory")
	must(m.T, m.c.Pause(1))
	m.want(rotator.succeeds("mv %s/db %[1]s/db.1", dir), "the rename is queued")
	_ = m.signal(unix.SIGKILL)
	must(m.T, m.c.Resume(1))
	isRecovered := !abort && !slices.Contains(m.args, harness.OverURing)
	if abort {
		must(m.T, unix.Unmount(m.point, unix.MNT_FORCE|unix.MNT_DETACH))
	}
	if !isRecovered {
		closer.succeedsItself("exec 5>&-")
	}
	next()
	m.want(m.isFree(service) && m.isFree(admin), "an open file without unsynced writes is no loss")
	m.want(m.isFree(closer) == isRecovered, "a job that has closed its file since may have had a mapping")
	err = os.Mkdir(dir+"/after-mapping", 0o755)
	m.want(errors.Is(err, syscall.EIO) != isRecovered, fmt.Sprint("a mapping's stores end with its mount: ", err))
	harness.ClearLosses(m.T, m.point)
}

func TestDroppedDataIsALoss(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	data := posixcheck.Content(1, 24<<20)
	for name, c := range map[string]struct {
		args        []string
		full, store bool
	}{
		"mapping in a full cluster": {nil, true, true},
		"mapping and a timeout":     {[]string{"--timeout=1s"}, false, true},
		"passthrough":               {[]string{"--write-passthrough"}, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			cl := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices, s.DeviceSizeBytes = 1, 3, 64<<20 })
			recovery := harness.TempDir(t)
			args := append(c.args, "--recovery-dir", recovery)
			if !c.store {
				args = append(args, "--cache-dir", harness.CacheDir(cl, "dropped"))
			}
			onJobMachines(t, cl, map[string]func(*jobMachine){"job": func(m *jobMachine) {
				dropResult(m, data, c.full, c.store)
				wantRecoveryCopy(m, recovery, data)
			}}, args...)
		})
	}
}

// dropResult writes a result that the cluster cannot take.
func dropResult(m *jobMachine, data []byte, full, store bool) {
	f, successor := posixcheck.Open(m.T, m.point+"/result", os.O_RDWR|os.O_CREATE, 0o644), m.login(0, "successor")
	var pages []byte
	if store {
		must(m.T, errors.Join(f.Truncate(int64(len(data))), f.Sync()))
		var err error
		pages, err = unix.Mmap(int(f.Fd()), 0, len(data), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		must(m.T, err)
		defer func() { _ = unix.Munmap(pages) }()
	}
	if full {
		m.want(!successor.succeeds("dd if=/dev/zero of=%s/filler bs=1M oflag=sync status=none", m.point), "the cluster fills up")
		m.want(m.isFree(successor), "a refused write stops nobody")
	}
	copy(pages, data)
	switch {
	case !store:
		writeTo(m.T, f, data)
		posixcheck.WantErrno(m.T, "close", f.Close(), unix.ENOSPC)
	case full:
		posixcheck.WantErrno(m.T, "msync", unix.Msync(pages, unix.MS_SYNC), unix.ENOSPC)
	default:
		must(m.T, m.c.Pause(1))
		wantEIO(m.T, "msync", unix.Msync(pages, unix.MS_SYNC))
		must(m.T, m.c.Resume(1))
	}
	m.want(!successor.succeeds("mv %s/result %[1]s/published", m.point), "the result cannot be published")
	wantEIO(m.T, "the job's next change", os.Mkdir(m.point+"/done", 0o755))
}

// wantRecoveryCopy checks that each page of the result is in the cluster or in its recovery file.
func wantRecoveryCopy(m *jobMachine, recovery string, data []byte) {
	var copies []string
	testkit.Eventually(m.T, "the recovery file", func() bool {
		copies, _ = filepath.Glob(recovery + "/*/result")
		return len(copies) == 1
	})
	saved, err := os.ReadFile(copies[0])
	must(m.T, err)
	stored, err := os.ReadFile(m.point + "/result")
	must(m.T, err)
	for off := 0; off < len(data); off += 4096 {
		has := func(file []byte) bool { return bytes.HasPrefix(file[min(off, len(file)):], data[off:off+4096]) }
		if !has(saved) && !has(stored) {
			m.Fatalf("the page at %d is in neither file", off)
		}
	}
}
