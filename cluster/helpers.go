package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

const (
	// helperGrace bounds the wait for the helpers of a killed daemon.
	helperGrace = 10 * time.Second
	helperPoll  = 10 * time.Millisecond
)

// endHelpers ends the processes that outlive the killed daemon of a detached mount. Its guard would
// otherwise wait a minute for a recovery.
func (m *Mount) endHelpers() {
	for deadline := time.Now().Add(helperGrace); time.Now().Before(deadline); time.Sleep(helperPoll) {
		pids := m.helpers()
		if len(pids) == 0 {
			return
		}
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL) // It may have exited.
		}
	}
}

// helpers returns the mount's guards, and the holders of its hook for sync(2).
func (m *Mount) helpers() (pids []int) {
	// The daemon names its mount point without symbolic links.
	dir, _ := filepath.EvalSymlinks(filepath.Dir(m.Point))
	point := filepath.Join(dir, filepath.Base(m.Point))
	own, _ := os.Readlink("/proc/self/ns/mnt")
	all, _ := procfs.AllProcs()
	for _, p := range all {
		args, _ := p.CmdLine()
		if len(args) < 2 || args[len(args)-1] != point {
			continue
		}
		// In another mount namespace, the same path is another mount.
		theirs, _ := os.Readlink(fmt.Sprint("/proc/", p.PID, "/ns/mnt"))
		if theirs == own && slices.Contains([]string{"cfs-guard", "cfs-synchook"}, args[len(args)-2]) {
			pids = append(pids, p.PID)
		}
	}
	return pids
}
