package procjobs

import (
	"bytes"
	"os"

	"github.com/prometheus/procfs"

	"github.com/claudefs/claudefs/internal/fusehost"
)

const (
	// maxAncestors bounds the search for an origin.
	maxAncestors = 256
	// kernelThread is PF_KTHREAD of linux/sched.h.
	kernelThread = 0x200000
)

// Host implements fusehost.Jobs for this machine. The zero value is ready for use.
type Host struct {
	hierarchies hierarchies
	siblings    Memo[siblingKey, fusehost.Lineage]
}

// ControlGroups implements fusehost.Jobs.
func (*Host) ControlGroups(tid uint32) []byte {
	groups, _ := readProc(tid, "cgroup") // A thread that has exited has none.
	return groups
}

// IsKernelThread implements fusehost.Jobs.
func (*Host) IsKernelThread(tid uint32) bool {
	// A read of the flags would wait for a process that closes a file in exec(2). The kernel's
	// threads are children of process 2, and have no session.
	if s, err := StatusOf(tid); err != nil || s.parent > 2 || s.session != 0 {
		return false
	}
	stat, err := statOf(int(tid))
	return err == nil && stat.Flags&kernelThread != 0
}

// Ancestor implements fusehost.Jobs.
//
//	the line of parents reaches                   the origin is
//	a process that was running at the loss        that process
//	an orphan in a session that was running then  the caller itself
//	an orphan in a later session                  that of the session's leader
//	an orphan whose session has no leader         the caller itself, adopted
//	a session that init has started or adopted    the caller itself, adopted; init, in init's group
//	a process that came from outside our view     none
func (h *Host) Ancestor(tid uint32, ticks uint64) fusehost.Ancestor {
	self, err := StatusOf(tid)
	if err != nil {
		return fusehost.Ancestor{}
	}
	itself := fusehost.Ancestor{PID: tid, SameUser: true}
	adopted := fusehost.Ancestor{PID: tid, SameUser: true, Adopted: true}
	at, err := statOf(self.PID)
	for depth := 0; err == nil && depth < maxAncestors; depth++ {
		switch {
		case at.Starttime <= ticks && at.PID == self.PID:
			return itself
		case at.Starttime <= ticks:
			return describe(at.PID, self, adopted)
		case at.PPID == 0:
			return fusehost.Ancestor{}
		}
		var parent procfs.ProcStat
		if parent, err = statOf(at.PPID); err != nil {
			break // It has just exited.
		}
		switch leadsSession := at.Session == at.PID; {
		case leadsSession && isInit(parent.PID, parent.Comm):
			// Without control groups, init also starts the logins on the console.
			if bytes.Equal(h.ControlGroups(uint32(parent.PID)), h.ControlGroups(tid)) {
				adopted = describe(parent.PID, self, adopted)
				adopted.Adopted = true
			}
			return adopted
		case !leadsSession && parent.Session != at.Session:
			// A process inherits its session, so this is not the parent that has started it.
			if at, err = statOf(at.Session); err == nil && at.Starttime <= ticks {
				return itself
			}
		default:
			at = parent
		}
	}
	return adopted
}

// describe returns a process as the ancestor of a thread, or ifGone if it has exited.
func describe(pid int, thread Status, ifGone fusehost.Ancestor) fusehost.Ancestor {
	s, err := StatusOf(uint32(pid))
	if err != nil {
		return ifGone
	}
	return fusehost.Ancestor{PID: uint32(pid), UID: s.UID(), SameUser: s.uids == thread.uids}
}

// isInit reports whether a process starts services and adopts daemons, for the machine or a user.
func isInit(pid int, name string) bool { return pid == 1 || name == "systemd" }

func statOf(pid int) (procfs.ProcStat, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return procfs.ProcStat{}, err
	}
	return p.Stat()
}

// IsAlive reports whether a process can still make calls, and is not part of the daemon.
func IsAlive(pid uint32) bool {
	stat, err := statOf(int(pid))
	// A process whose main thread has exited looks like a zombie.
	isZombie := stat.State == "Z" && stat.NumThreads <= 1
	isOurs := stat.PID == os.Getpid() || stat.PPID == os.Getpid() && stat.Session == stat.PID
	return err == nil && !isZombie && !isOurs && stat.Flags&kernelThread == 0
}

// Processes returns the IDs of the processes for which IsAlive holds.
func Processes() (pids []uint32, err error) {
	all, err := procfs.AllProcs()
	for _, p := range all {
		if IsAlive(uint32(p.PID)) {
			pids = append(pids, uint32(p.PID))
		}
	}
	return pids, err
}
