package fuse

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/procjobs"
)

// outlastSignalCheck waits until a request has looked for a lost signal, or is canceled.
func outlastSignalCheck(ctx context.Context) error {
	select {
	case <-ctx.Done():
	case <-time.After(4 * lostSignalAfter):
	}
	return ctx.Err()
}

// The kernel sends a RELEASE, and writes back mapped pages, in the name of the current thread.
func TestKernelRequestsOutliveAKilledProcess(t *testing.T) {
	for _, slowCall := range []string{"write", "close"} {
		t.Run(slowCall, func(t *testing.T) {
			m := newMemFS()
			dir, _ := mounted(t, m)
			cmd := child("mmapWrite", dir+"/f")
			started, result := make(chan struct{}), make(chan error, 1024)
			m.before.Store(new(func(ctx context.Context, call string, _ cfs.Ino) error {
				if call != slowCall {
					return nil
				}
				<-started
				_ = cmd.Process.Kill() // It may have exited.
				err := outlastSignalCheck(ctx)
				result <- err
				return err
			}))
			check(t, cmd.Start())
			close(started)
			_ = cmd.Wait()
			if err := <-result; err != nil {
				t.Errorf("the request failed: %v", err)
			}
			m.before.Store(nil)
			other, _ := mounted(t, m)
			if got, err := os.ReadFile(other + "/f"); !bytes.Equal(got, pattern(2, mmapBytes)) {
				t.Errorf("stores into the mapping were lost (read error: %v)", err)
			}
		})
	}
}

// A thread may submit asynchronous I/O and exit.
func TestRequestOutlivesItsThread(t *testing.T) {
	cmd := exec.Command("true")
	check(t, cmd.Run())
	fs := &fileSystem{uring: true, threads: procThreads{}, jobs: jobCache{source: new(procjobs.Host)}, stop: make(chan struct{})}
	defer close(fs.stop)
	header := gofuse.InHeader{Caller: gofuse.Caller{Pid: uint32(cmd.Process.Pid)}}
	check(t, outlastSignalCheck(fs.begin(opWrite, make(chan struct{}), &header)))
}
