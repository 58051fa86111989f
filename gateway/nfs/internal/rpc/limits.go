package rpc

import (
	"context"
	"math/bits"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
)

const (
	// MaxRecord bounds a call or reply message: 1 MiB of data and its headers.
	MaxRecord = minPayload<<(sizeClasses-1) + headroom
	// MaxConnCalls bounds the calls in flight on one connection.
	MaxConnCalls = 128

	// smallBytes is the size of each of the two buffers in a Call.
	smallBytes = 4 << 10

	// A pooled buffer holds a payload whose size is a power of two, and headroom for headers.
	minPayload  = 8 << 10
	sizeClasses = 8
	headroom    = 8 << 10

	// shares is the number of connections that it takes to exhaust a budget.
	shares = 8
)

// budget is a limited amount of slots or bytes.
type budget struct {
	sem     *semaphore.Weighted
	size    int64
	used    atomic.Int64
	waiting atomic.Int32
}

func newBudget(size int64) *budget { return &budget{sem: semaphore.NewWeighted(size), size: size} }

func (b *budget) acquire(ctx context.Context, n int64, wait bool) error {
	if !b.sem.TryAcquire(n) {
		if !wait {
			return ErrBusy
		}
		b.waiting.Add(1)
		defer b.waiting.Add(-1)
		if err := b.sem.Acquire(ctx, n); err != nil {
			return err
		}
	}
	b.used.Add(n)
	return nil
}

func (b *budget) release(n int64) {
	b.used.Add(-n)
	b.sem.Release(n)
}

// share is the part of a server's budget that one connection may use.
type share struct{ own, all *budget }

// share returns a share of b that is between least and most.
func (b *budget) share(least, most int64) share {
	return share{newBudget(min(max(b.size/shares, least), most)), b}
}

func (s share) acquire(ctx context.Context, n int64, wait bool) error {
	if err := s.own.acquire(ctx, n, wait); err != nil {
		return err
	}
	err := s.all.acquire(ctx, n, wait)
	if err != nil {
		s.own.release(n)
	}
	return err
}

func (s share) release(n int64) {
	s.all.release(n)
	s.own.release(n)
}

// allocator hands out pooled buffers within a share of memory.
type allocator struct {
	share share
	pools *[sizeClasses]sync.Pool
}

type buffer struct {
	bytes []byte
	class int
	owner *allocator
}

// take returns a buffer of at least size bytes, which is at most MaxRecord.
func (a *allocator) take(ctx context.Context, size int, wait bool) (*buffer, error) {
	class := bits.Len(uint(max(size-headroom-1, 0) / minPayload))
	size = minPayload<<class + headroom
	if err := a.share.acquire(ctx, int64(size), wait); err != nil {
		return nil, err
	}
	b, _ := a.pools[class].Get().(*buffer)
	if b == nil {
		b = &buffer{bytes: make([]byte, size), class: class}
	}
	b.owner = a
	return b, nil
}

// release returns b, which may be nil, to its pool.
func (b *buffer) release() {
	if b == nil {
		return
	}
	a, size := b.owner, len(b.bytes)
	b.owner = nil
	a.pools[b.class].Put(b)
	a.share.release(int64(size))
}
