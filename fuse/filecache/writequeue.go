package filecache

import (
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxWriters limits the queues that write at a time.
	maxWriters = 8
	// maxBatchBuffers limits the size of one write.
	maxBatchBuffers = 4 << 20 / bufferBytes
)

// chunk is data in a buffer of the pool, and its offset in the file.
type chunk struct {
	off  uint64
	data []byte
}

func (c chunk) end() uint64   { return c.off + uint64(len(c.data)) }
func (c chunk) aligned() bool { return c.off%blockBytes == 0 && len(c.data)%blockBytes == 0 }

// writeQueue writes the data of one file in the background, in order and one write at a time. The
// first error discards the rest.
type writeQueue struct {
	pool    *bufferPool
	writers chan struct{} // shared by all queues
	// write stores consecutive buffers. aligned reports whether they suit direct I/O.
	write func(data [][]byte, off uint64, aligned bool) error
	// copied is called by add for each part of its data, while that is still in the CPU's cache.
	copied func(part []byte, off uint64)

	mu      sync.Mutex
	chunks  []chunk       // not yet passed to write
	running chan struct{} // closed when the goroutine ends; nil if there is none
	err     error
}

// add queues a copy of p, and reports whether there were enough buffers. It does not wait. It
// returns the error of an earlier write.
func (q *writeQueue) add(p []byte, off uint64) (bool, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.err != nil {
		return false, q.err
	}
	last, appended := len(q.chunks)-1, 0
	if last >= 0 && q.chunks[last].end() == off {
		appended = min(len(p), bufferBytes-len(q.chunks[last].data))
	}
	if !q.pool.reserve((len(p) - appended + bufferBytes - 1) / bufferBytes) {
		return false, nil
	}
	if appended > 0 {
		q.chunks[last].data = append(q.chunks[last].data, p[:appended]...)
		q.copied(p[:appended], off)
		off += uint64(appended)
	}
	for part := range slices.Chunk(p[appended:], bufferBytes) {
		q.chunks = append(q.chunks, chunk{off, append(q.pool.get(), part...)})
		q.copied(part, off)
		off += uint64(len(part))
	}
	if q.running == nil {
		q.running = make(chan struct{})
		go q.run()
	}
	return true, nil
}

func (q *writeQueue) run() {
	for more := true; more; {
		q.writers <- struct{}{}
		more = q.writeBatch()
		<-q.writers
	}
}

// writeBatch writes the next consecutive chunks. It returns false if the goroutine must end.
func (q *writeQueue) writeBatch() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.chunks) > 0 {
		first := q.chunks[0]
		batch := q.takeBatchLocked()
		q.mu.Unlock()
		err := q.write(batch, first.off, first.aligned())
		q.mu.Lock()
		if err != nil {
			q.failLocked(err)
		}
		q.pool.put(batch...)
	}
	if len(q.chunks) > 0 {
		return true
	}
	close(q.running)
	q.running = nil
	return false
}

// takeBatchLocked removes the first chunk, and those that continue it with the same alignment.
func (q *writeQueue) takeBatchLocked() (batch [][]byte) {
	next, aligned := q.chunks[0].off, q.chunks[0].aligned()
	for _, c := range q.chunks[:min(len(q.chunks), maxBatchBuffers)] {
		if c.off != next || c.aligned() != aligned {
			break
		}
		batch, next = append(batch, c.data), c.end()
	}
	q.chunks = slices.Delete(q.chunks, 0, len(batch))
	return batch
}

func (q *writeQueue) failLocked(err error) {
	if q.err == nil {
		q.err = err
	}
	for _, c := range q.chunks {
		q.pool.put(c.data)
	}
	q.chunks = nil
}

// flush waits for all queued writes, and returns the first error.
func (q *writeQueue) flush() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if running := q.running; running != nil {
		q.mu.Unlock()
		<-running
		q.mu.Lock()
	}
	return q.err
}

// cancel discards the queued writes. It does not wait for a write that has started.
func (q *writeQueue) cancel() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.failLocked(cfs.E(fillOp, cfs.Canceled, nil))
}
