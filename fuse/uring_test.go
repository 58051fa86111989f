package fuse

import (
	"bytes"
	"context"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestRejectedEntriesFailTheMount(t *testing.T) {
	needURing(t)
	cpus, err := kernel.PossibleCPUs()
	check(t, err)
	connections := func() int {
		return len(slices.DeleteFunc(tasks(t), func(file string) bool {
			return file != "/dev/fuse" && !strings.Contains(file, "io_uring")
		}))
	}
	for name, misconfigure := range map[string]func(*memFS){
		"all entries too small": func(m *memFS) { m.payload = kernel.MaxAppendBytes },
		"one queue too many":    func(m *memFS) { m.cpus = cpus + 1 },
	} {
		t.Run(name, func(t *testing.T) {
			m, dir, before := newMemFS(), t.TempDir(), connections()
			misconfigure(m)
			cfg := Config{Mountpoint: dir, Source: "host:9400", Logger: testLogger(t), RequestBytes: kernel.QueueBytes(cpus + 1)}
			cfg.Transport = TransportURing
			t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
			if _, err := mount(cfg, m.backend()); !errors.Is(err, kernel.ErrNoURing) || !strings.Contains(err.Error(), "rejected") {
				t.Fatalf("got %v, want a rejection", err)
			}
			if _, found, err := mountinfo.At(dir); found || err != nil {
				t.Fatalf("after the failure: mounted %v, error %v", found, err)
			}
			if after := connections(); after > before {
				t.Errorf("the failure leaked %d descriptors", after-before)
			}
		})
	}
}

// TestConcurrentWritesKeepTheirPayloads holds many WRITEs in the daemon before it copies any.
func TestConcurrentWritesKeepTheirPayloads(t *testing.T) {
	needURing(t)
	const writers = 12
	m := newMemFS()
	dir, _ := mounted(t, m)
	var held atomic.Int32
	holding, release := context.WithCancel(t.Context())
	hook := func(_ context.Context, call string, _ cfs.Ino) error {
		if call == "write" {
			held.Add(1)
			<-holding.Done()
		}
		return nil
	}
	m.before.Store(&hook)
	var writing sync.WaitGroup
	defer writing.Wait()
	defer release()
	for i := range writers {
		writing.Go(func() {
			want, got := pattern(i, kernel.MaxAppendBytes), make([]byte, kernel.MaxAppendBytes)
			f, err := os.OpenFile(dir+"/"+strconv.Itoa(i), os.O_CREATE|os.O_RDWR|unix.O_DIRECT, 0o644)
			if err == nil {
				_, writeErr := f.Write(want)
				_, readErr := f.ReadAt(got, 0)
				err = errors.Join(writeErr, readErr, f.Close())
			}
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("file %d does not hold what was written (error: %v)", i, err)
			}
		})
		testkit.Eventually(t, "the WRITE arrives", func() bool { return int(held.Load()) > i })
	}
}

// TestBurstIsNotLeftQueued sends WRITEs faster than the queues can add threads, and answers none
// until all have arrived.
func TestBurstIsNotLeftQueued(t *testing.T) {
	needURing(t)
	const writers = 16
	m := newMemFS()
	dir, _ := mounted(t, m)
	var held atomic.Int32
	holding, release := context.WithCancel(t.Context())
	hook := func(_ context.Context, call string, _ cfs.Ino) error {
		if call == "write" {
			held.Add(1)
			<-holding.Done()
		}
		return nil
	}
	m.before.Store(&hook)
	var writing sync.WaitGroup
	defer writing.Wait()
	defer release()
	opening, start := context.WithCancel(t.Context())
	defer start()
	for i := range writers {
		f, err := os.OpenFile(dir+"/"+strconv.Itoa(i), os.O_CREATE|os.O_RDWR|unix.O_DIRECT, 0o644)
		check(t, err)
		writing.Go(func() {
			<-opening.Done()
			_, err := f.Write(pattern(i, 4096))
			if err := errors.Join(err, f.Close()); err != nil {
				t.Error(err)
			}
		})
	}
	start()
	testkit.Eventually(t, "all WRITEs arrive", func() bool { return held.Load() == writers })
}
