package kernel

import "sync/atomic"

const (
	// reservedThreads is the number of threads that each queue may have regardless of the others.
	// Their payload buffers fit in four huge pages.
	reservedThreads = 7
	// sharedThreads bounds the further threads of all queues together. It lets four queues reach
	// maxDepth, and takes about 50 MiB of stacks and rings.
	sharedThreads = 4 * (maxDepth - reservedThreads)
)

// threadBudget bounds the queue threads of a mount. A thread lasts as long as the connection,
// because the kernel never gives its entry back.
type threadBudget struct {
	shared atomic.Int64 // threads left; negative once a request has been refused
}

// take reports whether a queue that has n threads may start another. After one refusal it refuses
// every later request of that queue.
func (b *threadBudget) take(n int) bool { return n < reservedThreads || b.shared.Add(-1) >= 0 }
