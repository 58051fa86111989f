package kernel

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func startDev(t *testing.T) (*testMount, *Dev) {
	m := newTestMount(t)
	d := newDev(m.cfg, m.gatedFS)
	m.start(d)
	return m, d
}

// startBatchedReads is startReads, and also waits until the batches hold the given number.
func (m *testMount) startBatchedReads(d *Dev, fd, n, batched int) []<-chan error {
	m.t.Helper()
	reads := m.startReads(usableCPUs(m.t)[0], fd, n)
	m.awaitHeld(d, batched)
	return reads
}

// awaitHeld waits until the batches hold n reads.
func (m *testMount) awaitHeld(d *Dev, n int) {
	m.t.Helper()
	testkit.Eventually(m.t, "the batches hold the reads", func() bool {
		d.reads.mu.Lock()
		defer d.reads.mu.Unlock()
		held := 0
		for _, l := range d.reads.loops {
			held += int(l.load.Load())
		}
		return held == n
	})
}

// wantBurstBatched checks that of maxDepth reads, one is served alone, one starts a fetch, and the
// others share the next.
func (m *testMount) wantBurstBatched(d *Dev, fd int) {
	m.t.Helper()
	m.alone.Store(0)
	m.fetches.Store(0)
	open := m.shut()
	defer open()
	reads := m.startBatchedReads(d, fd, maxDepth, maxDepth-1)
	open()
	m.wantSuccess(reads...)
	if alone, fetches := m.alone.Load(), m.fetches.Load(); alone != 1 || fetches != 2 {
		m.t.Errorf("%d reads took %d single and %d batched fetches, want 1 and 2", maxDepth, alone, fetches)
	}
}

func TestDevBatchesOnlyConcurrentReads(t *testing.T) {
	m, d := startDev(t)
	fd := m.open()
	for range 2 {
		m.wantBurstBatched(d, fd)
		m.fetches.Store(0)
		for block := range 500 {
			check(t, readBlock(fd, block))
		}
		if n := m.fetches.Load(); n != 0 {
			t.Errorf("reads at depth 1 took %d batched fetches", n)
		}
	}
}

func TestDevAddsLoopsForDeepReads(t *testing.T) {
	const depth = 2*maxDepth + maxDepth/2
	m, d := startDev(t)
	fd, open := m.open(), m.shut()
	defer open()
	reads := m.startBatchedReads(d, fd, depth, depth-1)
	m.open() // Other requests are still served.
	open()
	m.wantSuccess(reads...)
	if loops, fetches := m.batches.Load(), m.fetches.Load(); loops != 3 || fetches != 6 {
		t.Errorf("%d reads took %d loops and %d fetches, want 3 and 6", depth, loops, fetches)
	}
}

func TestDevServesReadsThatNoBatchFills(t *testing.T) {
	for _, mode := range []string{"abandoned", "declined"} {
		t.Run(mode, func(t *testing.T) {
			m, d := startDev(t)
			m.abandon.Store(mode == "abandoned")
			m.noBatch.Store(mode == "declined")
			fd, open := m.open(), m.shut()
			defer open()
			reads := m.startReads(usableCPUs(t)[0], fd, maxDepth)
			testkit.Eventually(t, "all reads block at once", func() bool { return m.alone.Load() == maxDepth })
			open()
			m.wantSuccess(reads...)
			if n := d.reads.small.Load(); n != 0 {
				t.Errorf("an idle transport counts %d small reads", n)
			}
		})
	}
}

// The INTERRUPT arrives while the batch holds the read, and takes effect when that abandons it.
func TestDevInterruptsBatchedRead(t *testing.T) {
	m, d := startDev(t)
	fd, open := m.open(), m.shut()
	defer open()
	first := m.startBatchedReads(d, fd, 1, 0)
	openBatch := m.shut()
	defer openBatch()
	second := m.startBatchedReads(d, fd, 1, 1) // Its fetch keeps the third read queued.
	defer m.shut()()
	tid, third := m.goOn(usableCPUs(t)[0], func() error { return readBlock(fd, 0) })
	m.awaitHeld(d, 2)
	check(t, unix.Tgkill(os.Getpid(), tid, unix.SIGWINCH)) // The runtime handles and ignores it.
	testkit.Eventually(t, "the INTERRUPT finds the read", func() bool {
		d.reads.mu.Lock()
		defer d.reads.mu.Unlock()
		for _, r := range d.reads.begun {
			if r.interrupted {
				return true
			}
		}
		return false
	})
	m.abandon.Store(true)
	openBatch()
	if err := m.wait(third); err != unix.EINTR {
		t.Errorf("the interrupted read returned %v, want EINTR", err)
	}
	open()
	m.wantSuccess(first[0], second[0])
}

func TestPauseWaitsForBatchedReads(t *testing.T) {
	m, d := startDev(t)
	fd, openFirst := m.open(), m.shut()
	defer openFirst()
	first := m.startBatchedReads(d, fd, 1, 0)
	open := m.shut()
	defer open()
	reads := m.startBatchedReads(d, fd, maxDepth, maxDepth)
	openFirst()
	m.wantSuccess(first...) // No worker has a request now.

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := d.Pause(ctx); cfs.KindOf(err) != cfs.Timeout {
		t.Fatalf("a pause with batched reads returned %v, want a timeout", err)
	}
	open()
	check(t, d.Pause(t.Context()))
	m.wantSuccess(reads...)

	conn, err := d.File()
	check(t, err)
	defer conn.Close()
	next, err := Reattach(m.cfg, m.gatedFS, conn, d.State())
	check(t, err)
	d.Release()
	<-m.served
	if n := m.batches.Load(); n != 0 {
		t.Errorf("the released transport has %d open batches", n)
	}
	check(t, m.conn.Close())
	m.Connect(next.Conn())
	m.serve(next)
	m.wantBurstBatched(next, fd)
}

// The test reads the requests itself and drops them, as a daemon does that crashes.
func TestRecoveredDevBatchesResentReads(t *testing.T) {
	m, d := startDev(t)
	fd := m.open()
	if !m.conn.Has(gofuse.CAP_HAS_RESEND) {
		t.Skip("the kernel cannot resend requests")
	}
	check(t, d.Pause(t.Context()))
	keeper, err := d.KeeperFile()
	check(t, err)
	defer keeper.Close()
	d.Release()
	<-m.served
	var reads []<-chan error
	buf := make([]byte, requestBufferBytes)
	for block := range maxDepth {
		_, result := m.goOn(usableCPUs(t)[0], func() error { return readBlock(fd, block) })
		reads = append(reads, result)
		_, err := readRequest(int(keeper.Fd()), buf)
		check(t, err)
	}

	open := m.shut()
	defer open()
	next, err := Recover(m.cfg, m.gatedFS, int(keeper.Fd()), d.State())
	check(t, err)
	check(t, m.conn.Close())
	m.Connect(next.Conn())
	m.serve(next)
	m.awaitHeld(next, maxDepth-1)
	open()
	m.wantSuccess(reads...)
	if alone, fetches := m.alone.Load(), m.fetches.Load(); alone != 1 || fetches != 2 {
		t.Errorf("the resent reads took %d single and %d batched fetches, want 1 and 2", alone, fetches)
	}
}

// The cleanup of the mount checks that every Read has been finished.
func TestUnmountEndsBatchedReads(t *testing.T) {
	for _, abandon := range []bool{false, true} {
		t.Run(fmt.Sprint("abandon=", abandon), func(t *testing.T) {
			m, _ := startDev(t)
			m.abandon.Store(abandon)
			fd, open := m.open(), m.shut()
			defer open()
			reads := m.startReads(usableCPUs(t)[0], fd, maxDepth)
			check(t, m.cfg.Unmount())
			for _, read := range reads {
				if m.wait(read) == nil {
					t.Error("a read has succeeded after a forced unmount")
				}
			}
			if abandon { // Only an interrupt ends these reads.
				testkit.Eventually(t, "all reads end", func() bool { return m.running.Load() == 0 })
			}
		})
	}
}
