package iopath

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
)

// recorder notes what a loop tells it, and stops when all is there.
type recorder struct {
	l       *Loop
	want    int
	posted  int
	answers []int32
}

func (r *recorder) Answered(_ uint32, res int32) { r.answers = append(r.answers, res); r.done() }
func (r *recorder) Posted(uint32)                { r.posted++; r.done() }
func (r *recorder) done() {
	if r.posted+len(r.answers) == r.want {
		r.l.Stop()
	}
}

// run has begin work with a loop in a goroutine, and returns the loop's end.
func runTestLoop(t *testing.T, want int, begin func(*Loop, *recorder) error) (*recorder, error) {
	t.Helper()
	testkit.NeedIOURing(t)
	r := &recorder{want: want}
	end := make(chan error, 1)
	go func() {
		end <- RunLoop(LoopConfig{Entries: 4, CPU: 0}, func(l *Loop) (LoopHandler, error) {
			r.l = l
			return r, begin(l, r)
		})
	}()
	err := <-end
	if r.l == nil {
		t.Skip(err)
	}
	return r, err
}

// Every word that is posted arrives, from whichever goroutine and whenever.
func TestLoopPosts(t *testing.T) {
	const posters, each = 8, 2000
	r, err := runTestLoop(t, posters*each, func(l *Loop, _ *recorder) error {
		for range posters {
			go func() {
				for i := range each {
					if err := l.Post(uint32(i)); err != nil {
						panic(err) // t.Error would leave the test waiting for the loop
					}
				}
			}()
		}
		return nil
	})
	if err != nil || r.posted != posters*each {
		t.Errorf("%d posted, %v", r.posted, err)
	}
	if err := r.l.Post(1); err != nil {
		t.Errorf("posted after the end: %v", err)
	}
}

// A driver's refusal is the command's answer, and more commands than entries are submitted.
func TestLoopCommandsAreAnswered(t *testing.T) {
	const commands = 100
	f, err := os.Open("/dev/null") // whose driver takes any command and does nothing, or none
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, err := runTestLoop(t, commands, func(l *Loop, _ *recorder) error {
		if err := l.SetFile(int(f.Fd())); err != nil {
			return err
		}
		for i := range commands {
			l.Submit(&FileCommand{Tag: uint32(i), Op: 99})
		}
		l.Flush()
		return nil
	})
	if err != nil || len(r.answers) != commands {
		t.Fatalf("%d answers, %v", len(r.answers), err)
	}
	for _, res := range r.answers {
		if res != 0 && unix.Errno(-res) != unix.EOPNOTSUPP && unix.Errno(-res) != unix.EINVAL {
			t.Errorf("answer %d", res)
		}
	}
}

// TestLoopWakesFromWait posts only while the loop is idle, so every Post must wake the thread.
func TestLoopWakesFromWait(t *testing.T) {
	const posts = 100
	r, err := runTestLoop(t, posts, func(l *Loop, _ *recorder) error {
		idle := func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			return l.asleep
		}
		go func() {
			for i := range posts {
				for !idle() {
					runtime.Gosched()
				}
				if err := l.Post(uint32(i)); err != nil {
					panic(err) // t.Error would leave the test waiting for the loop
				}
			}
		}()
		return nil
	})
	if err != nil || r.posted != posts {
		t.Errorf("received %d of %d posts: %v", r.posted, posts, err)
	}
}

// The kernel shows iowait only for the whole machine, so this reads the flags of the thread's call.
func TestIdleLoopIsNotInIOWait(t *testing.T) {
	var flags uint32
	var readErr error
	r, err := runTestLoop(t, 1, func(l *Loop, _ *recorder) error {
		status := fmt.Sprintf("/proc/self/task/%d/syscall", unix.Gettid())
		go func() {
			for number := 0; number != unix.SYS_IO_URING_ENTER && readErr == nil; runtime.Gosched() {
				var text []byte
				var unused string
				text, readErr = os.ReadFile(status)
				if _, err := fmt.Sscan(string(text), &number, &unused, &unused, &unused, &flags); err != nil {
					number = 0 // The thread is running.
				}
			}
			if err := l.Post(0); err != nil {
				panic(err) // t.Error would leave the test waiting for the loop
			}
		}()
		return nil
	})
	if errors.Is(readErr, os.ErrNotExist) || r.l.q.params.Features&featNoIOWait == 0 {
		t.Skip("needs Linux 6.15, and a /proc that shows system calls")
	}
	if err = errors.Join(err, readErr); err != nil || flags&enterNoIOWait == 0 {
		t.Errorf("the loop waits with the flags %#x: %v", flags, err)
	}
}

func TestLoopThatDoesNotBegin(t *testing.T) {
	want := errors.New("no")
	if _, err := runTestLoop(t, 1, func(*Loop, *recorder) error { return want }); !errors.Is(err, want) {
		t.Errorf("%v", err)
	}
}
