package filecache

import (
	"context"
	"os"
	"runtime"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/notify"
)

const (
	// DefaultBufferBytes is the default and the maximum of Config.BufferBytes.
	DefaultBufferBytes = 64 << 20
	// minBufferBytes is the minimum. Half of it must hold the largest Offer.
	minBufferBytes = 16 << 20
	// bufferBytes is the size of one buffer.
	bufferBytes = 128 << 10
)

// bufferPool has the buffers of all fills of a Cache. They are aligned for direct I/O.
//
// An exhausted pool grants no buffer until half of them are free. A slow disk therefore leaves few
// long gaps in a file, instead of many short ones.
type bufferPool struct {
	limit int

	mu        sync.Mutex
	free      [][]byte // a stack, so that a fast disk needs only a few of them in memory
	used      int      // reserved, though perhaps still in free
	exhausted bool
	drained   notify.Notifier // fires if at least half of the buffers are free
}

// newBufferPool maps the buffers, which take no memory until they are used. A buffer is valid as
// long as the pool is reachable: a write to a stalled disk may outlive Cache.Close.
func newBufferPool(sizeBytes int64) (*bufferPool, error) {
	p := &bufferPool{limit: int(min(max(sizeBytes, minBufferBytes), DefaultBufferBytes) / bufferBytes)}
	mem, err := unix.Mmap(-1, 0, p.limit*bufferBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return nil, os.NewSyscallError("mmap", err)
	}
	_ = unix.Madvise(mem, unix.MADV_HUGEPAGE) // Only a hint: it makes direct I/O cheaper.
	for end := len(mem); end > 0; end -= bufferBytes {
		p.free = append(p.free, mem[end-bufferBytes:end:end])
	}
	runtime.AddCleanup(p, func(mem []byte) { _ = unix.Munmap(mem) }, mem)
	return p, nil
}

// reserve reports whether the caller may use n more buffers. It does not wait.
func (p *bufferPool) reserve(n int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.exhausted || p.used+n > p.limit {
		p.exhausted = p.used > p.limit/2
		return false
	}
	p.used += n
	return true
}

// get returns an empty buffer, which the caller has reserved.
func (p *bufferPool) get() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(p.free) - 1
	b := p.free[last]
	p.free = p.free[:last]
	return b[:0]
}

// put returns buffers and their reservations.
func (p *bufferPool) put(buffers ...[]byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range slices.Backward(buffers) { // The next batch is contiguous again.
		p.free = append(p.free, b)
	}
	if p.used -= len(buffers); p.used <= p.limit/2 {
		p.exhausted = false
		p.drained.Notify()
	}
}

func (p *bufferPool) usedBytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return int64(p.used) * bufferBytes
}

// AwaitBuffers waits until at most half of Config.BufferBytes is in use. A caller that can wait
// calls it before [Fill.Offer], which leaves the other half to callers that cannot.
func (c *Cache) AwaitBuffers(ctx context.Context) error {
	p := c.buffers
	p.mu.Lock()
	if p.used <= p.limit/2 {
		p.mu.Unlock()
		return nil
	}
	drained := p.drained.Next()
	p.mu.Unlock()
	select {
	case <-drained:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
