package fuse

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/testkit"
)

// startProcess returns the ID of a new child process, which may lead a new session.
func startProcess(t *testing.T, newSession bool) uint32 {
	cmd := exec.Command("sleep", "600")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: newSession}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	return uint32(cmd.Process.Pid)
}

// The job is a shell, because other tests change the user of this process's threads.
func TestLaterSessionOfAJobIsDetached(t *testing.T) {
	if procIsForeign() {
		t.Skip("/proc does not show this process")
	}
	job := exec.Command("sh", "-c", `read _; setsid sh -c 'echo $$; read _'; exit`)
	in, inErr := job.StdinPipe()
	out, outErr := job.StdoutPipe()
	check(t, errors.Join(inErr, outErr, job.Start()))
	t.Cleanup(func() { _, _ = in.Close(), job.Wait() }) // Its last read fails.
	ticks := loss.Ticks()
	testkit.Eventually(t, "the next tick", func() bool { return loss.Ticks() > ticks })
	var step uint32
	_, err := fmt.Fprintln(in)
	check(t, err)
	_, err = fmt.Fscan(out, &step)
	check(t, err)
	if got, want := (procThreads{}).Job(step, ticks), loss.Job(job.Process.Pid)|loss.Detached; got != want {
		t.Errorf("the job is %#x, want %#x", got, want)
	}
}

// Not every kernel sends SYNCFS, so the test calls the handlers.
func TestLossIsReportedOnceToEachJob(t *testing.T) {
	if procIsForeign() {
		t.Skip("/proc does not show this process")
	}
	self, other := uint32(os.Getpid()), startProcess(t, false)
	fs := newFileSystem(newMemFS().backend(), testLogger(t), NewMetrics(nil))
	fs.ledger.Record(loss.Incident{Dirs: []cfs.Ino{cfs.RootIno}})
	ticks := loss.Ticks()
	testkit.Eventually(t, "the next tick", func() bool { return loss.Ticks() > ticks })
	child, later, latest := startProcess(t, false), startProcess(t, true), startProcess(t, true)

	header := func(pid uint32) gofuse.InHeader {
		return gofuse.InHeader{NodeId: uint64(cfs.RootIno), Caller: gofuse.Caller{Pid: pid}}
	}
	syncfs := func(pid uint32) gofuse.Status { return fs.SyncFS(nil, new(header(pid))) }
	mkdir := func(pid uint32) gofuse.Status { // The client makes this check.
		r := fs.begin(opMkdir, nil, new(header(pid)))
		return r.end(fs.ledger.Check(loss.CallerOf(r), loss.NewName, cfs.RootIno))
	}
	for i, step := range []struct {
		call func(uint32) gofuse.Status
		pid  uint32
		want gofuse.Status
	}{
		{mkdir, later, gofuse.OK}, // It cannot have written what was lost.
		{syncfs, later, gofuse.EIO},
		{syncfs, latest, gofuse.OK},
		{syncfs, other, gofuse.EIO},
		{syncfs, other, gofuse.OK},
		{mkdir, other, gofuse.OK}, // It knows of the loss.
		{mkdir, child, gofuse.EIO},
		{mkdir, self, gofuse.OK},
		{syncfs, self, gofuse.EIO},
		{syncfs, child, gofuse.OK},
		{mkdir, 0, gofuse.EIO},
		{mkdir, 0, gofuse.OK},
	} {
		if got := step.call(step.pid); got != step.want {
			t.Errorf("step %d: got %v, want %v", i, got, step.want)
		}
	}
}
