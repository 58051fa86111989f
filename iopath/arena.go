package iopath

import (
	"context"
	"math/bits"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// Headroom is the room in front of a Buf's bytes, in bytes: one block.
	Headroom = cfs.BlockSize
	// MinArenaBytes is the least size of an arena: one shard of the largest size.
	MinArenaBytes = Headroom + cfs.MaxShardSize
	// MaxChunkBytes is the most that one registered buffer can have (io_sqe_buffer_register
	// refuses an iovec above 1 GiB). No Buf crosses a chunk's end.
	MaxChunkBytes = 1 << 30

	hugePageBytes = 2 << 20
	// maxArenaWaiters bounds the Gets that wait for memory.
	maxArenaWaiters = 8192

	pageBytes   = cfs.BlockSize
	pagesInWord = 64
)

// Arena is page-aligned memory from which Bufs are cut, by first fit in units
// of 4 KiB. The bound is its size: Get waits while it is exhausted.
type Arena struct {
	mem        []byte
	chunkPages int
	trace      atomic.Bool

	mu      sync.Mutex
	used    []uint64 // bitmap of pages, 1 for used
	pages   int
	low     int // no page below it is free
	inUse   int // pages
	waiters []*arenaWaiter
	spare   []*Buf // released Bufs to use again
	out     []*Buf // those that are not released
	closed  bool
}

// arenaWaiter is a Get that waits; granted receives its Buf, or nil at Close.
type arenaWaiter struct {
	bytes   int
	granted chan *Buf
}

// NewArena maps an arena of sizeBytes (rounded up to whole 256 KiB, at least
// MinArenaBytes), on huge pages where the kernel has some: a GiB of them is
// registered with a ring in 3 ms instead of 49, and read into from the page cache
// in 200 ms instead of 220 (BenchmarkHugePages). It is Invalid when too small,
// and NoSpace or Invalid as mmap(2) says.
func NewArena(sizeBytes int) (*Arena, error) { return newArena(sizeBytes, MaxChunkBytes) }

func newArena(sizeBytes, chunkBytes int) (*Arena, error) {
	const op = "create arena"
	if sizeBytes < MinArenaBytes {
		return nil, cfs.Errorf(op, cfs.Invalid, "invalid size %d: want at least %d bytes", sizeBytes, MinArenaBytes)
	}
	const unit = pagesInWord * pageBytes
	sizeBytes = (sizeBytes + unit - 1) / unit * unit
	// The kernel aligns a mapping of whole huge pages. If an arena has any small page, io_uring
	// registers all of it in 4 KiB pieces, and the block layer splits each transfer of a shard.
	mem, err := unix.Mmap(-1, 0, (sizeBytes+hugePageBytes-1)&^(hugePageBytes-1), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	// A hint: a kernel without huge pages refuses it and nothing is lost but speed.
	_ = unix.Madvise(mem, unix.MADV_HUGEPAGE)
	pages := sizeBytes / pageBytes
	return &Arena{mem: mem[:pages*pageBytes], chunkPages: chunkBytes / pageBytes, pages: pages, used: make([]uint64, pages/pagesInWord)}, nil
}

// SizeBytes is the arena's bound.
func (a *Arena) SizeBytes() int { return len(a.mem) }

// InUse is the bytes of all Bufs that are not released, headroom and rounding
// included; 0 when nothing leaks.
func (a *Arena) InUse() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.inUse * pageBytes
}

// TryGet is like Get for a valid size, but returns nil instead of waiting.
func (a *Arena) TryGet(n int) (b *Buf) {
	a.mu.Lock()
	if !a.closed && len(a.waiters) == 0 {
		b = a.cutLocked(n)
	}
	if a.mu.Unlock(); b == nil {
		return nil
	}
	return a.taken(b)
}

// Get cuts a Buf of n usable bytes, 1 to cfs.MaxShardSize, with one reference.
// Its contents are whatever was there. While the arena is exhausted Get waits
// its turn; it fails with Canceled or Timeout when ctx ends, Overloaded when
// too many wait already, Closed after Close.
func (a *Arena) Get(ctx context.Context, n int) (*Buf, error) {
	const op = "get buffer"
	if n < 1 || n > cfs.MaxShardSize {
		return nil, cfs.Errorf(op, cfs.Invalid, "invalid size %d: want 1 to %d bytes", n, cfs.MaxShardSize)
	}
	a.mu.Lock()
	if a.closed {
		a.mu.Unlock()
		return nil, cfs.E(op, cfs.Closed, nil)
	}
	if len(a.waiters) == 0 {
		if b := a.cutLocked(n); b != nil {
			a.mu.Unlock()
			return a.taken(b), nil
		}
	}
	if len(a.waiters) >= maxArenaWaiters {
		a.mu.Unlock()
		return nil, cfs.Errorf(op, cfs.Overloaded, "too many requests are waiting for memory (limit %d)", maxArenaWaiters)
	}
	w := &arenaWaiter{bytes: n, granted: make(chan *Buf, 1)}
	a.waiters = append(a.waiters, w)
	a.mu.Unlock()

	select {
	case b := <-w.granted:
		if b == nil {
			return nil, cfs.E(op, cfs.Closed, nil)
		}
		return a.taken(b), nil
	case <-ctx.Done():
		a.abandon(w)
		return nil, cfs.E(op, cfs.ContextKind(ctx.Err()), context.Cause(ctx))
	}
}

// Close unmaps the arena. It is Busy, and changes nothing, while Bufs are in use.
// Close the rings that the arena is registered with first.
func (a *Arena) Close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.inUse > 0 {
		return cfs.Errorf("close arena", cfs.Busy, "%d bytes are still in use", a.inUse*pageBytes)
	}
	if a.closed {
		return nil
	}
	a.closed = true
	for _, w := range a.waiters {
		w.granted <- nil
	}
	a.waiters = nil
	mem := a.mem
	a.mem = nil
	if err := unix.Munmap(mem[:cap(mem)]); err != nil {
		return cfs.E("close arena", cfs.KindOf(err), err)
	}
	return nil
}

// abandon removes a waiter, or gives back what it was granted meanwhile.
func (a *Arena) abandon(w *arenaWaiter) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, o := range a.waiters {
		if o == w {
			a.waiters = append(a.waiters[:i], a.waiters[i+1:]...)
			a.serveLocked() // a smaller one may have been behind it
			return
		}
	}
	if b := <-w.granted; b != nil {
		b.refs.Store(0)
		a.freeLocked(b)
	}
}

// release takes back a Buf whose last reference is gone.
func (a *Arena) release(b *Buf) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.freeLocked(b)
}

func (a *Arena) freeLocked(b *Buf) {
	first, n := b.page, len(b.mem)/pageBytes
	a.markLocked(first, n, false)
	a.inUse -= n
	a.low = min(a.low, first)
	last := len(a.out) - 1
	a.out[b.at] = a.out[last]
	a.out[b.at].at = b.at
	a.out = a.out[:last]
	b.mem, b.taken = nil, nil
	a.spare = append(a.spare, b)
	a.serveLocked()
}

// serveLocked grants memory to the waiters in order, until one does not fit.
func (a *Arena) serveLocked() {
	for len(a.waiters) > 0 {
		b := a.cutLocked(a.waiters[0].bytes)
		if b == nil {
			return
		}
		a.waiters[0].granted <- b
		a.waiters = append(a.waiters[:0], a.waiters[1:]...)
	}
}

// cutLocked cuts a Buf of n usable bytes, nil when there is no room.
func (a *Arena) cutLocked(n int) *Buf {
	pages := Headroom/pageBytes + (n+pageBytes-1)/pageBytes
	first := a.findLocked(pages)
	if first < 0 {
		return nil
	}
	a.markLocked(first, pages, true)
	a.inUse += pages
	if first == a.low {
		a.low = first + pages
	}
	var b *Buf
	if k := len(a.spare); k > 0 {
		b, a.spare = a.spare[k-1], a.spare[:k-1]
	} else {
		b = &Buf{arena: a}
	}
	lo, hi := first*pageBytes, (first+pages)*pageBytes
	b.mem, b.page, b.n = a.mem[lo:hi:hi], first, n
	b.refs.Store(1)
	b.at = len(a.out)
	a.out = append(a.out, b)
	return b
}

// findLocked is the first page of the lowest run of n free pages within one
// chunk, -1 when there is none.
func (a *Arena) findLocked(n int) int {
	run := 0
	for i := a.low; i < a.pages; {
		if i%a.chunkPages == 0 {
			run = 0
		}
		left := pagesInWord - i%pagesInWord
		word := a.used[i/pagesInWord] >> (i % pagesInWord)
		if free := min(bits.TrailingZeros64(word), left); free > 0 {
			run += free
			i += free
			if run >= n {
				return i - run
			}
			continue
		}
		run = 0
		i += min(bits.TrailingZeros64(^word), left)
	}
	return -1
}

// markLocked sets or clears n pages from first.
func (a *Arena) markLocked(first, n int, used bool) {
	for n > 0 {
		bit := first % pagesInWord
		k := min(n, pagesInWord-bit)
		mask := (^uint64(0) >> (pagesInWord - k)) << bit
		if used {
			a.used[first/pagesInWord] |= mask
		} else {
			a.used[first/pagesInWord] &^= mask
		}
		first += k
		n -= k
	}
}
