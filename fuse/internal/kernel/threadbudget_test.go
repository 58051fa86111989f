package kernel

import (
	"encoding/binary"
	"fmt"
	"os"
	"reflect"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
)

// startURing mounts over io_uring, with a budget of shared threads.
func startURing(t *testing.T, shared int64) (*testMount, *uring) {
	m := newTestMount(t)
	testkit.NeedIOURing(t)
	if err := EnableURing(); err != nil {
		t.Skip(err)
	}
	u := newURing(m.cfg, m.gatedFS)
	u.budget.shared.Store(shared)
	m.start(u)
	return m, u
}

func (q *uringQueue) threadCount() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.threads)
}

// residentBytes returns how much of a mapping is in memory.
func residentBytes(t *testing.T, mem []byte) (n int) {
	pagemap, err := os.Open("/proc/self/pagemap")
	check(t, err)
	defer pagemap.Close()
	const entryBytes, present = 8, 1 << 63
	page := os.Getpagesize()
	entries := make([]byte, len(mem)/page*entryBytes)
	_, err = pagemap.ReadAt(entries, int64(reflect.ValueOf(mem).Pointer())/int64(page)*entryBytes)
	check(t, err)
	for ; len(entries) > 0; entries = entries[entryBytes:] {
		if binary.NativeEndian.Uint64(entries)&present != 0 {
			n += page
		}
	}
	return n
}

// The kernel accepts no queue for a CPU that it lacks, so this test runs the budget and the buffers
// of a large machine without a mount.
func TestSmallReadsOnLargeMachine(t *testing.T) {
	const (
		cpus        = 192
		threadBytes = 200 << 10 // stacks and a ring
	)
	u, threads := newURing(Config{}, nil), 0
	for cpu := range cpus {
		n := 0
		for n < maxDepth && u.budget.take(n) {
			n++
		}
		if n < reservedThreads {
			t.Fatalf("CPU %d has %d threads, want at least %d", cpu, n, reservedThreads)
		}
		threads += n
	}
	if threads != 1572 {
		t.Errorf("%d CPUs have %d threads, want 1572", cpus, threads)
	}

	size := payloadBytes(os.Getpagesize())
	mem, err := mapPayloads(maxDepth, size)
	check(t, err)
	defer unix.Munmap(mem)
	for entry := range maxDepth {
		clear(mem[entry*size:][:maxBatchedRead])
	}
	perCPU := residentBytes(t, mem) + maxDepth*os.Getpagesize() + (threads/cpus+1)*threadBytes
	if perCPU < maxDepth*maxBatchedRead || perCPU >= 16<<20 {
		t.Errorf("small reads leave %d KiB for each CPU, want 4 to 16 MiB", perCPU>>10)
	}
}

func TestQueuesReachTheirDepthWithinThreadBudget(t *testing.T) {
	const shared = 5
	for _, mode := range []string{"batched", "abandoned", "unbatched"} {
		t.Run(mode, func(t *testing.T) {
			m, u := startURing(t, shared)
			m.noBatch.Store(mode == "unbatched")
			m.abandon.Store(mode == "abandoned")
			fd := m.open()
			for i, cpu := range usableCPUs(t) {
				q := u.queues[cpu]
				for range 2 { // The second burst finds the entries of the first.
					m.alone.Store(0)
					open := m.shut()
					defer open()
					reads := m.startReads(cpu, fd, maxDepth)
					open()
					m.wantSuccess(reads...)
					if busy, small := q.busy.Load(), q.smallReads.Load(); busy != 0 || small != 0 {
						t.Errorf("an idle queue counts %d requests and %d small reads", busy, small)
					}
				}
				want := reservedThreads
				if i == 0 {
					want += shared
				}
				if threads, size := q.threadCount(), q.size.Load(); threads != want || size != maxDepth {
					t.Errorf("queue %d has %d threads and depth %d, want %d and %d", cpu, threads, size, want, maxDepth)
				}
				if alone := m.alone.Load(); mode == "batched" && alone > 1 {
					t.Errorf("%d of %d reads were not batched, want at most the first", alone, maxDepth)
				}
				if n := residentBytes(t, q.payloads); n > 9<<20 {
					t.Errorf("the threads of queue %d hold %d KiB of buffers, want at most 9 MiB", cpu, n>>10)
				}
			}
		})
	}
}

// Reads block every thread of the queue, so all lock requests arrive in overflow entries.
func TestUnlockPassesWaitersWithoutThreads(t *testing.T) {
	const waiters = 3 * maxDepth
	m, u := startURing(t, 0)
	m.noBatch.Store(true)
	cpu, holder := usableCPUs(t)[0], m.open()
	check(t, unix.Flock(holder, unix.LOCK_EX))
	open := m.shut()
	defer open()
	reads := m.startReads(cpu, holder, maxDepth-1)
	var locks []<-chan error
	for range waiters {
		fd := m.open()
		_, result := m.goOn(cpu, func() error {
			if err := unix.Flock(fd, unix.LOCK_EX); err != nil {
				return err
			}
			return unix.Flock(fd, unix.LOCK_UN)
		})
		locks = append(locks, result)
	}
	testkit.Eventually(t, "all wait for the lock", func() bool { return m.waiters.Load() == waiters },
		func() string { return fmt.Sprint(m.waiters.Load(), " wait") })
	_, unlocked := m.goOn(cpu, func() error { return unix.Flock(holder, unix.LOCK_UN) })
	m.wantSuccess(append(locks, unlocked)...)
	open()
	m.wantSuccess(reads...)
	if n := u.queues[cpu].threadCount(); n != reservedThreads {
		t.Errorf("the queue has %d threads, want %d", n, reservedThreads)
	}
}

// The cleanup of the mount checks that every Read has been finished.
func TestUnmountEndsReadsInOverflowEntries(t *testing.T) {
	for _, abandon := range []bool{false, true} {
		t.Run(fmt.Sprint("abandon=", abandon), func(t *testing.T) {
			m, _ := startURing(t, 0)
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
