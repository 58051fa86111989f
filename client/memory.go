package client

import (
	"context"
	"sync"
	"time"

	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/stripeio"
	"github.com/claudefs/claudefs/internal/optrace"
)

// memory bounds the bytes of written data that are held until they are committed.
type memory struct {
	limit    int64
	short    chan struct{} // signaled when a writer starts to wait
	pressure chan struct{} // signaled when all open chunks must be sealed
	mu       sync.Mutex
	used     int64
	freed    chan struct{} // closed and replaced when memory comes back
	pools    [len(slabSizes)]sync.Pool
}

// slabSizes are the sizes that a chunk's buffer grows through, in bytes: most
// files fit the first, a full stripe of 4+2 the last.
var slabSizes = [...]int{16 << 10, 128 << 10, 1 << 20, stripeio.MaxStripeBytes}

// pressAgain is how long a writer waits for any memory to be freed before it has all open chunks
// sealed.
const pressAgain = 100 * time.Millisecond

// slab is the buffer of a chunk.
type slab struct {
	class int
	b     []byte // slabSizes[class] + stripeio.Padding
}

// size returns how many bytes of data fit, which is 0 for a nil slab.
func (s *slab) size() int {
	if s == nil {
		return 0
	}
	return slabSizes[s.class]
}

// buffer returns the part of the slab that is for data.
func (s *slab) buffer() []byte { return s.b[:s.size():s.size()] }

func newMemory(limit int64) *memory {
	return &memory{limit: limit, short: make(chan struct{}, 1), pressure: make(chan struct{}, 1), freed: make(chan struct{})}
}

// get waits for memory for a slab of at least n bytes.
func (m *memory) get(ctx context.Context, n int) (*slab, error) {
	class := 0
	for class < len(slabSizes)-1 && slabSizes[class] < n {
		class++
	}
	want := int64(slabSizes[class])
	defer optrace.From(ctx).Since(optrace.Memory, time.Now())
	for {
		m.mu.Lock()
		freed := m.freed
		if m.used+want <= m.limit {
			m.used += want
			m.mu.Unlock()
			if s, ok := m.pools[class].Get().(*slab); ok {
				return s, nil
			}
			return &slab{class, make([]byte, slabSizes[class]+stripeio.Padding)}, nil
		}
		m.mu.Unlock()
		ctxsync.Signal(m.short)
		select {
		case <-freed:
		case <-time.After(pressAgain):
			ctxsync.Signal(m.pressure)
		case <-ctx.Done():
			return nil, ctxsync.Error(ctx, "write")
		}
	}
}

// inUse returns the size of the slabs that have been handed out.
func (m *memory) inUse() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return uint64(m.used)
}

func (m *memory) put(s *slab) {
	if s == nil {
		return
	}
	m.pools[s.class].Put(s)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used -= int64(s.size())
	close(m.freed)
	m.freed = make(chan struct{})
}
