package bpf

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// spin keeps a processor busy until stop is closed.
//
//go:noinline
func spin(stop chan struct{}) (turns int) {
	for ; ; turns++ {
		select {
		case <-stop:
			return turns
		default:
		}
	}
}

// timeIn is the time under a stack that has all the functions, the outermost first: each by the end of its name.
func timeIn(p *Profile, pid int, functions ...string) time.Duration {
	var sum time.Duration
	for _, s := range p.Stacks {
		left := functions
		for _, f := range s.Frames {
			if len(left) > 0 && strings.HasSuffix(f.Name, left[0]) {
				left = left[1:]
			}
		}
		if s.PID == pid && len(left) == 0 {
			sum += s.Time
		}
	}
	return sum
}

func TestProfileOnCPU(t *testing.T) {
	p, err := StartProfile(ProfileConfig{PIDs: []int{os.Getpid()}})
	skipUnusable(t, err)
	stop, turns := make(chan struct{}), make(chan int)
	go func() { turns <- spin(stop) }()
	for begun := processTime(t); processTime(t)-begun < 100*time.Millisecond; {
		runtime.Gosched()
	}
	close(stop)
	<-turns
	profile, err := p.Stop()
	if err != nil {
		t.Fatal(err)
	}
	if timeIn(profile, os.Getpid(), "runtime.goexit", "bpf.spin") == 0 {
		t.Errorf("the function that has run is not in %d stacks", len(profile.Stacks))
	}
	if !bytes.HasPrefix(profile.Commands[os.Getpid()], []byte(os.Args[0]+"\x00")) {
		t.Errorf("the command line is %q", profile.Commands[os.Getpid()])
	}
}

// processTime is the processor time that this process has had.
func processTime(t *testing.T) time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &ts); err != nil {
		t.Fatal(err)
	}
	return time.Duration(ts.Nano())
}

// Functions of Go and of the kernel are on one stack; the profiler itself is on none.
func TestProfileOffCPU(t *testing.T) {
	p, err := StartProfile(ProfileConfig{PIDs: []int{os.Getpid()}, OffCPU: true})
	skipUnusable(t, err)
	const wait = 20 * time.Millisecond
	// A pending signal of the runtime ends the call before the thread has left the CPU.
	for left := (unix.Timespec{Nsec: int64(wait)}); errors.Is(unix.Nanosleep(&left, &left), unix.EINTR); {
	}
	profile, err := p.Stop()
	if err != nil {
		t.Fatal(err)
	}
	if got := timeIn(profile, os.Getpid(), "bpf.TestProfileOffCPU", "unix.Nanosleep", "do_nanosleep", "schedule"); got == 0 {
		t.Errorf("the wait is not in %d stacks", len(profile.Stacks))
	}
	for _, s := range profile.Stacks {
		if last := s.Frames[len(s.Frames)-1]; strings.HasPrefix(last.Name, "bpf_") {
			t.Fatalf("the profiler is on a stack: %v", s.Frames)
		}
	}
}

// A program that starts later, and has ended when the profile is read, has its names.
func TestProfileOfALaterProgram(t *testing.T) {
	p, err := StartProfile(ProfileConfig{Programs: []string{"cat"}, OffCPU: true})
	skipUnusable(t, err)
	cat := exec.Command("cat")
	in, err := cat.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cat.Start(); err != nil {
		t.Fatal(err)
	}
	for !bytes.Contains(statOf(t, cat.Process.Pid), []byte(" S ")) { // until it waits for us
		runtime.Gosched()
	}
	p.symbols.know([]int{cat.Process.Pid}) // as the profiler does itself every second
	if err := in.Close(); err != nil {
		t.Fatal(err)
	}
	if err := cat.Wait(); err != nil {
		t.Fatal(err)
	}
	profile, err := p.Stop()
	if err != nil {
		t.Fatal(err)
	}
	if timeIn(profile, cat.Process.Pid, "read", "vfs_read", "schedule") == 0 {
		t.Errorf("its wait is not in %d stacks: %v", len(profile.Stacks), profile.Stacks)
	}
}

// statOf is /proc/PID/stat.
func statOf(t *testing.T, pid int) []byte {
	t.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	return stat
}
