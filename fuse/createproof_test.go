package fuse

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
	"github.com/claudefs/claudefs/internal/testkit"
)

// sendCreate returns the reply to a request that has just created a file.
func sendCreate(r *request, ino cfs.Ino) kernelcache.Replies {
	k := r.fs.caches
	r.createdFile = true
	k.creates.expect(r, entryKey{cfs.RootIno, strconv.Itoa(int(ino))})
	k.grantAttrs(r, ino)
	r.reply().Send(k.now())
	n := k.lock(ino)
	defer n.Unlock()
	return n.Undoing().Always
}

func TestRecallOfANewFileWaitsOnlyWithoutProof(t *testing.T) {
	succeed := func(int32) error { return nil }
	for name, c := range map[string]struct {
		op      op
		standIn standInTag
		probe   func(attempt int32) error
		proven  bool
	}{
		"the name is cached": {op: opCreate, probe: succeed, proven: true},
		"the name is being stored": {op: opCreate, proven: true, probe: func(attempt int32) error {
			if attempt < 3 {
				return unix.ENOENT
			}
			return nil
		}},
		"the name is gone":        {op: opCreate, probe: func(int32) error { return unix.ENOENT }},
		"the directory is locked": {op: opCreate, probe: func(int32) error { time.Sleep(time.Second); return nil }},
		"no EXPIRE_ONLY":          {op: opCreate},
		"below a stand-in":        {op: opCreate, standIn: standInBit, probe: succeed},
		"TMPFILE":                 {op: opTmpfile, probe: succeed},
	} {
		testkit.Bubble(t, func(t *testing.T) {
			fs := newFileSystem(backend{}, nil, nil)
			var attempts atomic.Int32
			if c.probe != nil {
				fs.caches.entries.notify.Store(new(func(entryKey) error { return c.probe(attempts.Add(1)) }))
			}
			start := time.Now()
			fs.caches.awaitSettled(sendCreate(&request{fs: fs, op: c.op, standIn: c.standIn}, 7))
			waited := time.Since(start)
			asExpected := waited == kernelcache.MaxReplyDelay
			if c.proven {
				asExpected = waited < time.Millisecond
			}
			if !asExpected {
				t.Errorf("%s: waited %v", name, waited)
			}
			time.Sleep(time.Second)
		})
	}
}

func TestProbesAreBounded(t *testing.T) {
	for files, want := range map[int]int32{1: 1, 3 * maxProbes: maxProbes} {
		testkit.Bubble(t, func(t *testing.T) {
			fs, unlock := newFileSystem(backend{}, nil, nil), make(chan struct{})
			defer close(unlock)
			var probes atomic.Int32
			fs.caches.entries.notify.Store(new(func(entryKey) error { probes.Add(1); <-unlock; return nil }))
			var wg sync.WaitGroup
			for i := range files {
				wg.Go(func() { fs.caches.awaitSettled(sendCreate(&request{fs: fs, op: opCreate}, cfs.Ino(10+i))) })
			}
			wg.Wait()
			if slots := len(fs.caches.creates.probes); probes.Load() != want || slots != int(want) {
				t.Errorf("%d probes in %d slots for %d files, want %d", probes.Load(), slots, files, want)
			}
		})
	}
}

// TestProbeWaitsForAHeldCreate checks the kernel's lock, on which createProver rests. The other
// name has a dentry throughout, so only the lock can hold its probe up.
func TestProbeWaitsForAHeldCreate(t *testing.T) {
	m := newMemFS()
	dir, s := mounted(t, m)
	if !s.fs.kernel.CanExpire() {
		t.Skip("the kernel lacks EXPIRE_ONLY")
	}
	check(t, os.WriteFile(filepath.Join(dir, "other"), nil, 0o644))
	if _, err := os.Stat(filepath.Join(dir, "new")); !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	held, release := make(chan struct{}), make(chan struct{})
	m.before.Store(new(func(_ context.Context, call string, _ cfs.Ino) error {
		if call == "create" {
			close(held)
			<-release
		}
		return nil
	}))
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := os.WriteFile(filepath.Join(dir, "new"), nil, 0o644); err != nil {
			t.Error(err)
		}
	})
	<-held
	proven := make(chan string, 2)
	for _, name := range []string{"new", "other"} {
		wg.Go(func() {
			for deadline := time.Now().Add(10 * time.Second); time.Now().Before(deadline); {
				if s.fs.kernel.ExpireEntry(cfs.RootIno, name) == nil {
					proven <- name
					return
				}
			}
			t.Errorf("no probe of %q succeeded", name)
		})
	}
	select {
	case name := <-proven:
		t.Errorf("a probe of %q succeeded while the kernel waited for the reply to CREATE", name)
	case <-time.After(2 * kernelcache.MaxReplyDelay):
	}
	close(release)
	wg.Wait()
}

func TestCreateRecordsItsEntryForAProbe(t *testing.T) {
	dir, s := mounted(t, newMemFS())
	if !s.fs.kernel.CanExpire() {
		t.Skip("the kernel lacks EXPIRE_ONLY")
	}
	fd, err := unix.Open(filepath.Join(dir, "new"), unix.O_CREAT|unix.O_WRONLY|unix.O_CLOEXEC, 0o644)
	check(t, err)
	defer func() { check(t, unix.Close(fd)) }()
	for _, h := range s.fs.files.all {
		reply := h.opening.Load()
		if parent, name, ok := reply.BeginProbe(); !ok || parent != cfs.RootIno || name != "new" {
			t.Errorf("the probe is for %q in %d (%v)", name, parent, ok)
		}
		return
	}
	t.Error("the file has no handle")
}
