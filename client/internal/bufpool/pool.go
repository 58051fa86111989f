package bufpool

import (
	"runtime"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

const (
	// IdleTime is how long unused memory is kept.
	IdleTime = 5 * time.Second
	// poison fills a free buffer in builds that check invariants.
	poison = 0xdb
)

// Pool is safe for concurrent use.
type Pool struct {
	// onHeap makes Get allocate from the Go heap.
	onHeap   bool
	populate func([]byte) time.Duration

	mu      sync.Mutex
	regions []*region
	free    freeList
	inUse   int // bytes
	// smallPages is set while huge pages are too slow to get.
	smallPages bool
}

// New returns an empty pool. The garbage collector unmaps its memory.
func New() *Pool {
	// The race detector sees only memory on the Go heap.
	return &Pool{onHeap: invariants.Race, populate: populate}
}

// Buffer is memory of a pool. The zero value has none.
type Buffer struct {
	// Bytes has the length and the capacity that Get was asked for.
	Bytes []byte

	pool *Pool // nil if Bytes is on the Go heap
	span span
}

// Get returns a buffer of n bytes with undefined contents.
func (p *Pool) Get(n int) Buffer {
	if p.onHeap || n == 0 || n > regionBytes {
		return Buffer{Bytes: make([]byte, n)}
	}
	size := (n + cfs.BlockSize - 1) &^ (cfs.BlockSize - 1)
	s, fresh, r := p.take(size)
	if r == nil {
		// The heap may have room where the kernel refuses another mapping.
		return Buffer{Bytes: make([]byte, n)}
	}
	if fresh != 0 {
		p.faultIn(r, fresh)
	}
	return Buffer{r.memory[s.addr%regionStride:][:n:n], p, s}
}

// take returns a span, those of its pages that were not resident, and its region. The region is nil
// if there is no memory.
func (p *Pool) take(size int) (span, pageSet, *region) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, ok := p.free.take(size)
	if !ok {
		if p.growLocked() != nil {
			return span{}, 0, nil
		}
		s, _ = p.free.take(size)
	}
	r, off := p.locateLocked(s)
	p.inUse += size
	return s, r.account(off, size, +1), r
}

// Free returns the buffer to its pool, and leaves b without memory. Nothing may use its bytes
// afterwards.
func (b *Buffer) Free() {
	if invariants.Enabled {
		for i := range b.Bytes {
			b.Bytes[i] = poison
		}
	}
	p, s := b.pool, b.span
	*b = Buffer{}
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free.add(s)
	r, off := p.locateLocked(s)
	r.account(off, s.size, -1)
	p.inUse -= s.size
}

// regionStride is the distance between the regions in the addresses of spans. It leaves gaps, so
// that the free list never joins spans of two regions.
const regionStride = 2 * regionBytes

func (p *Pool) locateLocked(s span) (r *region, off int) {
	return p.regions[s.addr/regionStride], s.addr % regionStride
}

func (p *Pool) growLocked() error {
	r, mapping, err := mapRegion(len(p.regions) == 0)
	if err != nil {
		return err
	}
	r.advise(p.smallPages)
	// Each Buffer refers to the pool, so none is left when this runs.
	runtime.AddCleanup(p, unmap, mapping)
	p.free.add(span{len(p.regions) * regionStride, regionBytes})
	p.regions = append(p.regions, r)
	return nil
}

// Trim returns the memory to the kernel that has been unused since a call of Trim at least IdleTime
// before now. The pool's owner calls it regularly.
func (p *Pool) Trim(now time.Time) { p.trim(now, IdleTime) }

// Release returns all unused memory to the kernel. The pool stays usable.
func (p *Pool) Release() { p.trim(time.Now(), 0) }

func (p *Pool) trim(now time.Time, idle time.Duration) {
	p.mu.Lock()
	regions := p.regions
	p.mu.Unlock()
	wasBusy := false
	for _, r := range regions {
		// Get waits for one region at most.
		p.mu.Lock()
		wasBusy = r.trim(now, idle) || wasBusy
		p.mu.Unlock()
	}
	if !wasBusy {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.setSmallPagesLocked(false)
	}
}

// InUse returns the size of the buffers that have not been freed, without those on the Go heap.
func (p *Pool) InUse() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.inUse
}
