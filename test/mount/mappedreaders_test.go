package mount

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/proxy"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// mapShared maps a file as numpy.memmap does by default.
func mapShared(t *testing.T, path string, size int) (data []byte, file *os.File, unmap func()) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	data, err = unix.Mmap(int(file.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	return data, file, func() {
		must(t, unix.Munmap(data))
		must(t, file.Close())
	}
}

func TestWritableMappingsStayCached(t *testing.T) {
	if harness.InChild(t) {
		return
	}
	const size = 8 << 20
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	author, want := harness.Mount(t, c, "author"), posixcheck.Content(1, size)
	must(t, os.WriteFile(author.Point+"/data", want, 0o644))
	a, b := harness.TwoMounts(t, c)
	held, file, unmap := mapShared(t, a.Point+"/data", size)
	defer unmap()
	for batch := range 5 {
		data, _, unmap := mapShared(t, b.Point+"/data", size)
		if !bytes.Equal(data, want) || !bytes.Equal(held, want) {
			t.Fatalf("batch %d has the wrong content", batch)
		}
		unmap()
		must(t, os.Chmod(author.Point+"/data", 0o600|os.FileMode(batch)))
		must(t, harness.SetLock(file, unix.F_SETLK, unix.F_RDLCK))
		must(t, harness.SetLock(file, unix.F_SETLK, unix.F_UNLCK))
	}
	for _, m := range []*cluster.Mount{a, b} {
		if got := harness.Counters(t, m)["claudefs_fuse_bytes_total"]; got < size || got > 1.1*size {
			t.Errorf("the kernel has read %.0f bytes of %d from %s", got, size, m.Point)
		}
	}

	// Another mount's open makes the kernel write back a store, and its write drops the pages.
	held[5000]++
	want[5000]++
	data, other, unmapOther := mapShared(t, b.Point+"/data", size)
	defer unmapOther()
	if data[5000] != want[5000] {
		t.Error("an open has missed a store to another mount's mapping")
	}
	_, err := other.WriteAt([]byte("written"), size/2)
	if must(t, err); !bytes.HasPrefix(held[size/2:], []byte("written")) {
		t.Error("a mapping has missed another mount's write")
	}
}

// helperOf waits for the process that writes back the mappings of a mount, and returns its ID.
func helperOf(t *testing.T, point string) (pid int) {
	testkit.Eventually(t, "the helper has started", func() bool {
		all, _ := filepath.Glob("/proc/[0-9]*/cmdline")
		for _, path := range all {
			if args, _ := os.ReadFile(path); bytes.HasPrefix(args, []byte("cfs-pageflush\x00"+point+"\x00")) {
				pid, _ = strconv.Atoi(filepath.Base(filepath.Dir(path)))
			}
		}
		return pid != 0
	})
	return pid
}

func TestHelperEndsWithAKilledDaemon(t *testing.T) {
	testkit.Slow(t) // The other mount waits until the session times out.
	for name, args := range harness.Transports {
		t.Run(name, func(t *testing.T) { killDaemonOfHelper(t, append(args, "--coherence=strict")) })
	}
}

func killDaemonOfHelper(t *testing.T, args []string) {
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices, s.Proxies = 1, 1, true })
	blockData := harness.RequestBlocker(c, func(r proxy.Request) bool { return r.Bytes >= harness.PageBytes })
	other := harness.Mount(t, c, "other")
	must(t, posixcheck.WriteFile(other.Point+"/data", posixcheck.Content(1, 2<<20)))
	// With strict coherence, a WRITE to another client's file waits for the cluster.
	point, daemon := harness.MountDaemon(t, c.Addrs(), args...)
	defer unix.Unmount(point, unix.MNT_FORCE) // which ends a hang
	f := posixcheck.Open(t, point+"/data", os.O_RDWR, 0)
	page, err := unix.Mmap(int(f.Fd()), 0, harness.PageBytes, unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, errors.Join(err, f.Close()))
	t.Cleanup(func() { unix.Munmap(page) })

	blockData.Store(true)
	must(t, unix.Madvise(page, unix.MADV_POPULATE_WRITE))
	opened := make(chan error, 1)
	go func() {
		_, err := os.ReadFile(other.Point + "/data")
		opened <- err
	}()
	helper := helperOf(t, point)
	awaitKernelStack(t, helper, "fuse_fsync")
	endBy(t, daemon, unix.SIGKILL)
	blockData.Store(false)
	if isRecoverable(t, point) { // The helper's call waits for the next daemon, like any other.
		mountAgain(t, c, point, args...)
	}
	testkit.Eventually(t, "the helper has ended", func() bool {
		args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", helper))
		return len(args) == 0
	})
	must(t, <-opened)
}
