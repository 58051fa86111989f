package bufpool

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/invariants"
)

// newMapped returns a pool that maps its memory, also under the race detector.
func newMapped() *Pool { return &Pool{populate: populate} }

// residentBytes asks the kernel how much memory the pool's regions have.
func residentBytes(t *testing.T, p *Pool) (total int) {
	t.Helper()
	pagemap, err := os.Open("/proc/self/pagemap")
	if err != nil {
		t.Skipf("the kernel does not show which pages are resident: %v", err)
	}
	defer func() { _ = pagemap.Close() }()
	size := os.Getpagesize()
	for _, r := range p.regions {
		entries := make([]byte, 8*regionBytes/size)
		if _, err := pagemap.ReadAt(entries, int64(reflect.ValueOf(r.memory).Pointer())/int64(size)*8); err != nil {
			t.Fatal(err)
		}
		for entry := range slices.Chunk(entries, 8) {
			if isPresent := entry[7]&0x80 != 0; isPresent {
				total += size
			}
		}
	}
	return total
}

// use returns a buffer whose pages have been touched, with a mark in each block.
func use(p *Pool, n int, mark byte) Buffer {
	b := p.Get(n)
	for i := 0; i < n; i += 4096 {
		b.Bytes[i] = mark
	}
	b.Bytes[n-1] = mark
	return b
}

func checkMarks(t *testing.T, b Buffer) {
	t.Helper()
	mark := b.Bytes[len(b.Bytes)-1]
	for i := 0; i < len(b.Bytes); i += 4096 {
		if mark == 0 || b.Bytes[i] != mark {
			t.Fatalf("byte %d of %d is %d, and the last is %d", i, len(b.Bytes), b.Bytes[i], mark)
		}
	}
}

func TestBuffersKeepTheirBytes(t *testing.T) {
	p, rng := newMapped(), rand.New(rand.NewPCG(1, 2))
	var live []Buffer
	for step := range 4000 {
		switch {
		case step%500 == 0:
			p.Release()
		case rng.IntN(200) >= len(live):
			n := 1 + rng.IntN(1<<(10+rng.IntN(13)))
			live = append(live, use(p, n, byte(1+step%255)))
			if b := live[len(live)-1].Bytes; len(b) != n || cap(b) != n {
				t.Fatalf("a buffer for %d bytes has length %d and capacity %d", n, len(b), cap(b))
			}
		default:
			i := rng.IntN(len(live))
			checkMarks(t, live[i])
			live[i].Free()
			live = slices.Delete(live, i, i+1)
		}
	}
	for i := range live {
		checkMarks(t, live[i])
		live[i].Free()
	}
	if p.InUse() != 0 || len(p.regions) < 2 || len(p.free) != len(p.regions) {
		t.Errorf("%d bytes are in use, and %d regions have %d free spans", p.InUse(), len(p.regions), len(p.free))
	}
}

// Each phase keeps a window of buffers of one size, and inherits the memory of the phase before.
func TestMemoryIsReusedAcrossSizes(t *testing.T) {
	const window = 64 << 20
	for _, hugePages := range []bool{true, false} {
		if !hugePages {
			if err := unix.Prctl(unix.PR_SET_THP_DISABLE, 1, 0, 0, 0); err != nil {
				t.Skipf("cannot turn huge pages off: %v", err)
			}
			t.Cleanup(func() { _ = unix.Prctl(unix.PR_SET_THP_DISABLE, 0, 0, 0, 0) })
		}
		p := newMapped()
		var queue []Buffer
		for _, size := range []int{4 << 10, 4<<20 + 20<<10, 47_000, 1<<20 + 20<<10, 16 << 10, 2 << 20} {
			for range 2 * window / size {
				for p.InUse()+size > window {
					queue[0].Free()
					queue = queue[1:]
				}
				queue = append(queue, use(p, size, 1))
			}
		}
		if got := residentBytes(t, p); got > window*5/4 {
			t.Errorf("huge pages %v: %d MiB are resident for a window of %d", hugePages, got>>20, window>>20)
		}
	}
}

func TestIdleMemoryIsReturned(t *testing.T) {
	p, start := newMapped(), time.Now()
	kept, burst := use(p, 4096, 1), use(p, 20<<20, 2)
	burst.Free()
	p.Trim(start)
	again := use(p, 6<<20, 3)
	again.Free()
	p.Trim(start.Add(IdleTime - time.Second))
	if got := residentBytes(t, p); got < 20<<20 {
		t.Errorf("%d bytes are resident before any has been idle for long", got)
	}
	p.Trim(start.Add(IdleTime))
	if got := residentBytes(t, p); got < 6<<20 || got > 8<<20 {
		t.Errorf("%d bytes are resident, want only the pages that were used again", got)
	}
	p.Trim(start.Add(2 * IdleTime))
	if got := residentBytes(t, p); got > pageBytes {
		t.Errorf("%d bytes are resident, want only the page that is in use", got)
	}
	checkMarks(t, kept)
}

func TestSmallUserHasNoHugePage(t *testing.T) {
	p := newMapped()
	use(p, 100, 1)
	if got := residentBytes(t, p); got != os.Getpagesize() {
		t.Errorf("%d bytes are resident", got)
	}
}

func TestGetDoesNotAllocate(t *testing.T) {
	p := newMapped()
	if n := testing.AllocsPerRun(100, func() { b := p.Get(4096); b.Free() }); n > 0 && !invariants.Race {
		t.Errorf("%v allocations", n)
	}
}

func TestBufferLargerThanARegion(t *testing.T) {
	p := newMapped()
	b := use(p, regionBytes+1, 1)
	checkMarks(t, b)
	b.Free()
	if len(p.regions) > 0 || b.Bytes != nil {
		t.Errorf("%d regions, and %d bytes after Free", len(p.regions), len(b.Bytes))
	}
}

func TestEmptyBufferTakesNoRegion(t *testing.T) {
	p := newMapped()
	b := p.Get(0)
	b.Free()
	if len(p.regions) > 0 {
		t.Errorf("%d regions", len(p.regions))
	}
}

func TestFreedBufferIsPoisoned(t *testing.T) {
	b := use(newMapped(), 1, 1)
	kept := b
	b.Free()
	if isPoisoned := bytes.Equal(kept.Bytes, []byte{poison}); isPoisoned != invariants.Enabled {
		t.Errorf("poisoned = %v", isPoisoned)
	}
	defer func() {
		if recover() == nil {
			t.Error("a second Free of the same memory went unnoticed")
		}
	}()
	kept.Free()
}

// hasHugeHint reports whether the kernel was asked for huge pages at the end of the last region.
func hasHugeHint(t *testing.T, p *Pool) bool {
	t.Helper()
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	address, within := uint64(reflect.ValueOf(p.regions[len(p.regions)-1].page(15)).Pointer()), false
	for line := range strings.Lines(string(smaps)) {
		var from, to uint64
		if _, err := fmt.Sscanf(line, "%x-%x ", &from, &to); err == nil {
			within = from <= address && address < to
		} else if within && strings.HasPrefix(line, "VmFlags:") {
			return strings.Contains(line, " hg")
		}
	}
	t.Fatal("the region is not mapped")
	return false
}

func TestSlowHugePageEndsTheirUseUntilThePoolIsIdle(t *testing.T) {
	if _, err := os.Stat("/sys/kernel/mm/transparent_hugepage"); err != nil {
		t.Skip("the kernel has no huge pages")
	}
	took, faults := slowFault/10, 0
	p := &Pool{populate: func([]byte) time.Duration { faults++; return took }}
	want := func(when string, huge bool, wantFaults int) {
		t.Helper()
		if got := hasHugeHint(t, p); got != huge || faults != wantFaults {
			t.Errorf("%s: huge pages %v after %d faults, want %v after %d", when, got, faults, huge, wantFaults)
		}
	}
	first := p.Get(3*pageBytes + 1)
	first.Free()
	first = p.Get(4 * pageBytes)
	want("while they are quick", true, 3)
	took = 2 * slowFault
	second := p.Get(pageBytes)
	want("after a slow one", false, 4)
	third := p.Get(regionBytes)
	want("in a new region", false, 20)
	second.Free()
	third.Free()
	p.Release()
	want("while buffers are in use", false, 20)
	first.Free()
	p.Release()
	want("when idle", true, 20)
}
