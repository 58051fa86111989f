package costs

import (
	"bytes"
	"fmt"
	"os"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// idle reports whether all threads of the processes, other than the caller, are blocked. A thread
// that waits for a CPU is not blocked, so load cannot make a process look idle.
func idle(pids ...int) (bool, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	self := strconv.Itoa(unix.Gettid())
	for _, pid := range pids {
		dir := fmt.Sprintf("/proc/%d/task/", pid)
		threads, err := os.ReadDir(dir)
		if err != nil {
			return false, err
		}
		for _, thread := range threads {
			if thread.Name() != self && runnable(dir+thread.Name()) {
				return false, nil
			}
		}
	}
	return true, nil
}

// runnable reports whether the thread with a directory in /proc runs or waits for a CPU.
func runnable(dir string) bool {
	// os.Open would involve the poller, and could so wake another thread of this process.
	fd, err := unix.Open(dir+"/stat", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false // The thread has exited.
	}
	defer unix.Close(fd)
	var buf [128]byte
	n, _ := unix.Read(fd, buf[:]) // It may exit now.
	// The state follows the thread's name, which is in parentheses and may contain some.
	stat := buf[:max(n, 0)]
	return bytes.HasPrefix(stat[bytes.LastIndexByte(stat, ')')+1:], []byte(" R"))
}
