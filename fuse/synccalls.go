package fuse

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/internal/synchook"
	"github.com/claudefs/claudefs/internal/ratelimit"
)

const (
	// syncPoll is the interval at which a waiting sync(2) is checked for a reason to release it.
	syncPoll = 500 * time.Millisecond
	// maxSyncWriteBacks bounds the files whose mappings one sync(2) writes back at a time.
	maxSyncWriteBacks = 16
	// initialPIDNamespace is PROC_PID_INIT_INO, the inode number of the machine's PID namespace.
	initialPIDNamespace = 0xeffffffc
)

// Reasons to release sync(2) before the commit.
var (
	errSyncAborted   = errors.New("the mount is being forced down")
	errSyncTimedOut  = errors.New("the mount's timeout has passed")
	errSyncKilled    = errors.New("its callers were killed")
	errSyncUnmounted = errors.New("the file system is unmounted")
)

// syncCalls commits a mount whenever any program calls sync(2). Its methods accept nil.
type syncCalls struct {
	fs   *fileSystem
	hook *synchook.Hook
	// permit has a value while the mount is served and no commit runs. Around a takeover, a call waits
	// for it until the old daemon's hook is closed. It then reaches the new daemon's, because the
	// kernel visits file systems in the order of their creation.
	permit chan struct{}
	// unmountedAt is when a waiting call first found the connection ended.
	unmountedAt atomic.Pointer[time.Time]
}

// hookSync sets s.fs.syncs where that is possible. Calls wait until the server has started.
func (s *Server) hookSync(cfg Config) {
	if s.fs.syncs != nil || !cfg.Helper || cfg.IgnoreSync || cfg.Root.IsSnapshot() || os.Geteuid() != 0 {
		return
	}
	calls := &syncCalls{fs: s.fs, permit: make(chan struct{}, 1)}
	var err error
	if calls.hook, err = synchook.Start(s.point, calls.serve, s.log); err != nil {
		s.log.Info("sync(2) will not commit this mount", "err", err)
	}
	s.fs.syncs = calls
}

// active reports whether sync(2) commits the mount.
func (c *syncCalls) active() bool { return c != nil && c.hook.Active() }

// pause waits for a running commit, and holds back later ones until resume.
func (c *syncCalls) pause(ctx context.Context) error {
	if c == nil {
		return nil
	}
	select {
	case <-c.permit:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (c *syncCalls) resume() {
	if c != nil {
		c.permit <- struct{}{}
	}
}

// close releases the waiting calls, and removes the hook.
func (c *syncCalls) close() {
	if c != nil {
		c.hook.Close()
	}
}

// serve commits all that the mount has accepted. sync(2) cannot fail, so an error is only logged.
func (c *syncCalls) serve(hooked context.Context) {
	ctx, release := context.WithCancelCause(hooked)
	defer release(nil)
	call := &syncCall{Context: ctx, start: time.Now(), timeout: time.Duration(c.fs.timeoutNS.Load())}
	go func() { release(c.watch(call)) }()
	err := c.pause(call)
	if err == nil {
		call.running.Store(true)
		err = errors.Join(c.writeBackMappings(call), c.fs.syncMount(call))
		c.resume()
	} else if errors.Is(err, errSyncAborted) || hooked.Err() != nil {
		return // The mount belongs to another daemon, or has never been served.
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	c.fs.metrics.record(opSyncFS, time.Since(call.start), errnoOf(err))
	if err != nil {
		c.fs.log.Warn("sync(2) has returned, but some changes are not committed", "err", err)
	}
}

// writeBackMappings gives the client the stores through mappings. sync(2) has started to write them
// back, but does not wait for the WRITE requests of a FUSE mount.
func (c *syncCalls) writeBackMappings(ctx context.Context) error {
	mappable := map[cfs.Ino]bool{}
	for _, h := range c.fs.files.all {
		if h.canStore() {
			mappable[h.ino] = true
		}
	}
	done := make(chan struct{})
	go func() { // Nothing cancels a wait in the kernel.
		defer close(done)
		var g errgroup.Group
		g.SetLimit(maxSyncWriteBacks)
		for i := range mappable {
			g.Go(func() error {
				if ctx.Err() == nil {
					c.fs.caches.tell(tellInode, c.fs.caches.writeBackMappings(i))
				}
				return nil
			})
		}
		_ = g.Wait() // tell has logged the errors.
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// watch returns a reason to release a call, or nil when the call has ended.
func (c *syncCalls) watch(call *syncCall) error {
	tick := time.NewTicker(syncPoll)
	defer tick.Stop()
	for progressed := call.start; ; {
		select {
		case <-call.Done():
			return nil
		case <-c.fs.stop:
			return errSyncAborted
		case <-tick.C:
		}
		if call.moved.Swap(false) {
			progressed = time.Now()
		}
		// The timeout counts from the last progress, so a long commit that moves is not cut short.
		switch {
		case call.timeout > 0 && time.Since(progressed) >= call.timeout:
			return errSyncTimedOut
		case call.running.Load() && c.unmountedFor() >= drainTimeout:
			// The daemon cannot tell umount -f from umount, after which it waits for the cluster.
			return errSyncUnmounted
		case syncCallersKilled():
			return errSyncKilled
		}
	}
}

// unmountedFor returns for how long the connection is known to have ended.
func (c *syncCalls) unmountedFor() time.Duration {
	if c.fs.kernel.Mounted() {
		return 0
	}
	c.unmountedAt.CompareAndSwap(nil, new(time.Now()))
	return time.Since(*c.unmountedAt.Load())
}

// syncCallersKilled reports whether threads wait in sync(2), and all of them have been killed. No
// signal ends that wait, so a shutdown during an outage would otherwise wait for them.
func syncCallersKilled() bool {
	// In a container, an invisible caller may rely on the same commit.
	var namespace unix.Stat_t
	if unix.Stat("/proc/self/ns/pid", &namespace) != nil || namespace.Ino != initialPIDNamespace {
		return false
	}
	threads, _ := filepath.Glob("/proc/[0-9]*/task/[0-9]*") // The pattern is valid.
	inSync, killed := []byte(strconv.Itoa(unix.SYS_SYNC)+" "), false
	for _, thread := range threads {
		if call, _ := os.ReadFile(thread + "/syscall"); !bytes.HasPrefix(call, inSync) {
			continue
		}
		if status, _ := os.ReadFile(thread + "/status"); !killPending(status) {
			return false
		}
		killed = true
	}
	return killed
}

// syncCall is the context of a commit for sync(2). It implements passthrough.Request. Unlike a
// request it names no caller, so no job is taken for the writer of the data that it pushes.
type syncCall struct {
	context.Context
	start   time.Time
	timeout time.Duration
	moved   atomic.Bool // a part of it was done since the timeout was looked at
	running atomic.Bool // it has had the permit
}

// Timing implements passthrough.Request.
func (c *syncCall) Timing() (time.Time, time.Duration) { return c.start, c.timeout }

// Progress implements passthrough.Request.
func (c *syncCall) Progress() { c.moved.Store(true) }

// Value implements context.Context.
func (c *syncCall) Value(key any) any {
	switch key {
	case ratelimit.DelayedKey{}:
		return &c.moved
	case client.Unheard{}:
		return true
	}
	return c.Context.Value(key)
}
