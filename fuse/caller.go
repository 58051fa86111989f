package fuse

import (
	"bytes"
	"os"
	"runtime"
	"strconv"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// A request carries only the caller's user, group and thread ID. The functions here read the rest
// from /proc, which does not show thread 0.

// statusField returns a field of /proc/PID/status, or nil.
func statusField(status []byte, name string) []byte {
	for line := range bytes.Lines(status) {
		if key, value, _ := bytes.Cut(line, []byte(":")); string(key) == name {
			return bytes.TrimSpace(value)
		}
	}
	return nil
}

// groupsOf returns the supplementary groups of a thread, or nil if the thread is not visible.
func groupsOf(tid uint32) []uint32 {
	status, _ := statusOf(tid, "status")
	return parseGroups(status)
}

func parseGroups(status []byte) (groups []uint32) {
	for field := range bytes.FieldsSeq(statusField(status, "Groups")) {
		if gid, err := strconv.ParseUint(string(field), 10, 32); err == nil {
			groups = append(groups, uint32(gid))
		}
	}
	return groups
}

// hasCapability reports whether a caller has a capability in the daemon's user namespace. The
// answer is unknown if the thread is not visible, or acts with other credentials, as nfsd and
// overlayfs do.
func hasCapability(tid, uid uint32, capability int) (has, known bool) {
	status, _ := statusOf(tid, "status")
	caps, known := parseCapabilities(status, uid)
	if !known || caps&(1<<capability) == 0 {
		return false, known
	}
	return inOurUserNamespace(tid)
}

// inOurUserNamespace reports whether a thread is in the daemon's user namespace.
func inOurUserNamespace(tid uint32) (in, known bool) {
	theirs, err := os.Readlink("/proc/" + strconv.FormatUint(uint64(tid), 10) + "/ns/user")
	if err != nil {
		return false, false
	}
	ours, err := os.Readlink("/proc/self/ns/user")
	return err == nil && theirs == ours, true
}

// parseCapabilities returns a thread's effective capabilities, and reports whether it acts as uid.
func parseCapabilities(status []byte, uid uint32) (caps uint64, known bool) {
	uids := bytes.Fields(statusField(status, "Uid")) // the last is the file system UID
	caps, err := strconv.ParseUint(string(statusField(status, "CapEff")), 16, 64)
	return caps, err == nil && len(uids) > 0 && string(uids[len(uids)-1]) == strconv.FormatUint(uint64(uid), 10)
}

// Unprivileged implements fusehost.Threads. In another user namespace, a thread may act with the
// capabilities of the process that mounted an overlayfs, which /proc does not show.
func (procThreads) Unprivileged(tid, uid uint32) (groups []uint32, ok bool) {
	const overrides = 1<<unix.CAP_CHOWN | 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_DAC_READ_SEARCH | 1<<unix.CAP_FOWNER
	status, _ := statusOf(tid, "status")
	caps, known := parseCapabilities(status, uid)
	ours, _ := inOurUserNamespace(tid)
	return parseGroups(status), ours && known && caps&overrides == 0
}

// sysMkdir is the number of mkdir(2) on amd64. Newer architectures have only mkdirat.
const sysMkdir = 83

// inMkdir reports whether a thread is known to be in mkdir(2).
func inMkdir(tid uint32) bool {
	number := syscallOf(tid)
	return number == unix.SYS_MKDIRAT || runtime.GOARCH == "amd64" && number == sysMkdir
}

// syscallOf returns the number of the system call that has made a thread's request, or 0 if that is
// unknown.
func syscallOf(tid uint32) int {
	// A thread shows its system call only once it has gone to sleep to wait for the reply.
	call, _ := statusOf(tid, "syscall")
	for try := 0; try < 100 && bytes.HasPrefix(call, []byte("running")); try++ {
		time.Sleep(100 * time.Microsecond)
		call, _ = statusOf(tid, "syscall")
	}
	field, _, _ := bytes.Cut(call, []byte(" "))
	number, _ := strconv.Atoi(string(field))
	return number
}

// procThreads implements fusehost.Threads with /proc.
type procThreads struct{}

// Exiting reports whether a thread is gone or exiting.
func (procThreads) Exiting(tid uint32) bool {
	// A thread closes descriptors in exec(2) too, and a read of its flags would wait for that call.
	// One that is exiting has given up its memory by then.
	status, _ := statusOf(tid, "status")
	return statusField(status, "VmSize") == nil && goneOrFlagged(tid, exiting)
}

// Gone implements fusehost.Exits. Unlike /proc, kill(2) tells a hidden thread from an absent one.
func (procThreads) Gone(tid uint32) bool { return unix.Kill(int(tid), 0) == unix.ESRCH }

// Process implements fusehost.Threads.
func (procThreads) Process(tid uint32) uint32 {
	status, _ := statusOf(tid, "status")
	pid, _ := strconv.ParseUint(string(statusField(status, "Tgid")), 10, 32)
	return uint32(pid)
}

// procIsForeign reports whether /proc is missing or belongs to another PID namespace. The thread
// IDs in requests, which are those of the daemon's namespace, then name other threads there.
func procIsForeign() bool {
	self, err := procfs.Self()
	if err != nil {
		return true
	}
	// NSpid has one ID for each namespace from that of /proc down to that of the process.
	status, err := self.NewStatus()
	return err != nil || len(status.NSpids) > 1
}

// Dying reports whether a thread is gone, has SIGKILL pending, or is exiting because of a signal.
// In the last case the kernel has already dequeued SIGKILL.
func (procThreads) Dying(tid uint32) bool {
	status, err := statusOf(tid, "status")
	return err != nil || killPending(status) || goneOrFlagged(tid, signaled)
}

// Flags of a thread, of linux/sched.h.
const (
	exiting  = 0x4   // PF_EXITING
	signaled = 0x400 // PF_SIGNALED
)

// goneOrFlagged reports whether a thread no longer exists or has one of the flags.
func goneOrFlagged(tid uint32, flags uint) bool {
	thread, err := procfs.NewProc(int(tid))
	if err != nil {
		return true
	}
	stat, err := thread.Stat()
	return err != nil || stat.Flags&flags != 0
}

// goneOrBlocked reports whether a thread no longer exists or is in an uninterruptible sleep.
func goneOrBlocked(tid uint32) bool {
	status, err := statusOf(tid, "status")
	return err != nil || bytes.HasPrefix(statusField(status, "State"), []byte("D"))
}

// pending reports whether a thread has a pending signal that it does not block. A thread that has
// exited has none: its request is asynchronous.
func pending(tid uint32) bool {
	status, err := statusOf(tid, "status")
	return err == nil && signalPending(status)
}

// statusOf reads a file in a thread's /proc directory.
func statusOf(tid uint32, name string) ([]byte, error) {
	return os.ReadFile("/proc/" + strconv.FormatUint(uint64(tid), 10) + "/" + name)
}

// signalSet returns a set of signals from /proc/PID/status. An invalid set is empty.
func signalSet(status []byte, name string) uint64 {
	set, _ := strconv.ParseUint(string(statusField(status, name)), 16, 64)
	return set
}

func pendingSignals(status []byte) uint64 {
	return signalSet(status, "SigPnd") | signalSet(status, "ShdPnd")
}

// signalPending reports whether a signal is pending and not blocked.
func signalPending(status []byte) bool {
	return pendingSignals(status)&^signalSet(status, "SigBlk") != 0
}

func killPending(status []byte) bool { return pendingSignals(status)&(1<<(unix.SIGKILL-1)) != 0 }
