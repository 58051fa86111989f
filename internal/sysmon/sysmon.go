// Package sysmon reduces the cost of the Go runtime's monitor thread.
//
// Whenever an idle process makes a system call, the monitor wakes up and then polls every 20 µs. A
// process that alternates between short waits and short requests keeps it in that state, where it
// causes a third of all context switches. The runtime has no setting for the interval, but the
// kernel's timer slack lengthens it.
package sysmon

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"syscall"
	"time"
)

// monitorSlack, in ns, is added to each sleep of the monitor. The runtime itself lets it sleep for
// up to 10 ms.
const monitorSlack = "1000000"

// Relax makes the monitor poll about once a millisecond, until ctx ends. Without CAP_SYS_NICE it
// changes nothing and returns.
func Relax(ctx context.Context, log *slog.Logger) {
	t, err := relax()
	if err != nil {
		log.Debug("cannot slow down the runtime's monitor thread", "err", err)
		return
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for ctx.Err() == nil && err == nil {
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
		err = t.restoreWorkers()
	}
	if err = errors.Join(err, setSlack(t.monitor, t.normal)); err != nil {
		log.Warn("cannot restore the timer slack of threads", "err", err)
	}
}

// threads tracks the timer slack of the process's threads.
type threads struct {
	monitor string          // a thread ID
	normal  string          // the slack that the process started with
	known   map[string]bool // threads that have the slack they should have
}

func relax() (*threads, error) {
	tids, err := listThreads()
	if err != nil {
		return nil, err
	}
	normal, err := os.ReadFile("/proc/self/timerslack_ns")
	if err != nil {
		return nil, err
	}
	if len(tids) < 2 {
		return nil, errors.New("the process has one thread")
	}
	// The monitor is the first thread that the runtime starts.
	t := &threads{monitor: tids[1], normal: string(normal)}
	return t, setSlack(t.monitor, monitorSlack)
}

// restoreWorkers resets the slack of new threads, which inherit it if the monitor starts them.
func (t *threads) restoreWorkers() error {
	tids, err := listThreads()
	if err != nil {
		return err
	}
	known := make(map[string]bool, len(tids))
	for _, tid := range tids {
		if known[tid] = true; t.known[tid] || tid == t.monitor {
			continue
		}
		// The thread may have exited.
		if err := setSlack(tid, t.normal); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ESRCH) {
			return err
		}
	}
	t.known = known
	return nil
}

// listThreads returns the IDs of the process's threads, in the order of their creation.
func listThreads() ([]string, error) {
	dir, err := os.Open("/proc/self/task")
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.Readdirnames(0)
}

func setSlack(tid, ns string) error {
	return os.WriteFile("/proc/"+tid+"/timerslack_ns", []byte(ns), 0)
}
