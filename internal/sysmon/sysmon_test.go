//go:build !race

package sysmon

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// The monitor never runs a goroutine. Locking more threads than the process has makes every other
// thread run one, so this fails if a new runtime starts its threads in another order.
func TestOnlyTheMonitorIsRelaxed(t *testing.T) {
	th, err := relax()
	if errors.Is(err, fs.ErrPermission) {
		t.Skip("needs CAP_SYS_NICE")
	} else if err != nil {
		t.Fatal(err)
	}
	tids, err := listThreads()
	if err != nil {
		t.Fatal(err)
	}
	var locked, done sync.WaitGroup
	restored := make(chan struct{})
	locked.Add(2 * len(tids))
	for range 2 * len(tids) {
		done.Go(func() {
			runtime.LockOSThread() // The thread exits with the goroutine.
			tid := strconv.Itoa(unix.Gettid())
			if err := setSlack(tid, monitorSlack); err != nil { // as if the monitor had started it
				t.Error(err)
			}
			locked.Done()
			<-restored
			wantSlack(t, tid, th.normal)
		})
	}
	locked.Wait()
	if err := th.restoreWorkers(); err != nil {
		t.Error(err)
	}
	close(restored)
	done.Wait()
	wantSlack(t, th.monitor, monitorSlack)
}

func wantSlack(t *testing.T, tid, want string) {
	t.Helper()
	got, err := os.ReadFile("/proc/" + tid + "/timerslack_ns")
	if err != nil || strings.TrimSpace(string(got)) != strings.TrimSpace(want) {
		t.Errorf("slack of thread %s = %q, %v; want %q", tid, got, err, want)
	}
}
