package nvme

import (
	"cmp"
	"context"
	crand "crypto/rand"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

const (
	// ReadSpeed keeps 2 MiB in flight. That fills a drive, and delays its other requests only briefly.
	speedChunkBytes = 256 << 10
	speedWorkers    = 8
	// maxSpeedSegments bounds the segments that ReadSpeed examines under the log's lock.
	maxSpeedSegments = 4096
	// speedSampleBytes is how much written data ReadSpeed wants: more than a drive's cache holds.
	speedSampleBytes = 1 << 30
	// It borrows at most 1/speedBorrowShare of the free segments to write that much.
	speedBorrowShare = 10
	// maxSpeedFill bounds the time for those writes if the context has no deadline.
	maxSpeedFill = 5 * time.Second
)

// speedSample is the part of a device that ReadSpeed works on.
type speedSample struct {
	written  []chunkRun // hold data
	borrowed []int      // free segments that are off the free list until the end
}

// chunkRun is a number of chunks at the start of a segment's data area.
type chunkRun struct{ seg, chunks int }

// ReadSpeed reads random written blocks of the device until ctx ends, and returns the rate. If the
// log holds little data, ReadSpeed first spends up to half of the time on filling free segments,
// because a drive answers for unwritten blocks without reading its media. If it has no written
// blocks even then, it reads others and sets empty.
func (l *Log) ReadSpeed(ctx context.Context) (bytesPerSecond uint64, empty bool, err error) {
	mem, err := newScratch(speedWorkers * speedChunkBytes)
	if err != nil {
		return 0, false, err
	}
	defer mem.free()
	sample, err := l.beginReadSpeed()
	if err != nil {
		return 0, false, err
	}
	defer l.endReadSpeed(sample.borrowed)
	filled, err := l.fillBorrowed(ctx, sample.borrowed, mem.p)
	if err != nil && cfs.KindOf(err) != cfs.NoSpace { // The file system below a device file is full.
		return 0, false, err
	}
	runs := append(sample.written, filled...)
	if empty = len(runs) == 0; empty {
		runs = []chunkRun{{0, l.chunksBelow(l.segBlocks)}}
	}
	var bytes atomic.Uint64
	began := time.Now()
	err = l.eachSpeedWorker(mem.p, func(buf []byte) error {
		for {
			run := runs[rand.N(len(runs))]
			err := l.dev.Read(buf, l.chunkOffset(run.seg, rand.N(run.chunks)))
			bytes.Add(uint64(len(buf)))
			if err != nil || ctx.Err() != nil {
				return err
			}
		}
	})
	return uint64(float64(bytes.Load()) / max(time.Since(began), 1).Seconds()), empty, err
}

// eachSpeedWorker calls work concurrently with each chunk of mem, and returns the first error.
func (l *Log) eachSpeedWorker(mem []byte, work func(buf []byte) error) error {
	var group sync.WaitGroup
	errs := make([]error, speedWorkers)
	for i := range errs {
		group.Go(func() { errs[i] = work(mem[i*speedChunkBytes:][:l.chunkBytes()]) })
	}
	group.Wait()
	return cmp.Or(errs...)
}

// chunkBytes returns the size of ReadSpeed's transfers, which must fit the smallest segments too.
func (l *Log) chunkBytes() int {
	return min(speedChunkBytes, int(l.segBlocks-l.firstData)*cfs.BlockSize)
}

// chunksBelow returns the number of chunks between the start of a data area and a block.
func (l *Log) chunksBelow(block uint32) int {
	return int(max(block, l.firstData)-l.firstData) * cfs.BlockSize / l.chunkBytes()
}

func (l *Log) chunkOffset(seg, chunk int) int64 {
	return l.segOffset(seg, l.firstData) + int64(chunk*l.chunkBytes())
}

// beginReadSpeed chooses the sample, and makes Close wait. It does not pin the written segments,
// because their content does not matter.
func (l *Log) beginReadSpeed() (sample speedSample, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return sample, cfs.E("device "+l.info.Path, cfs.Closed, nil)
	}
	if l.broken != nil {
		return sample, l.broken
	}
	l.active++
	sp := &l.space
	for seg, n := 0, len(sp.segs); seg < n; seg += 1 + n/maxSpeedSegments {
		if s := &sp.segs[seg]; s.state == segFull && l.chunksBelow(s.tail) > 0 {
			sample.written = append(sample.written, chunkRun{seg, l.chunksBelow(s.tail)})
		}
	}
	missing := speedSampleBytes / l.chunkBytes()
	for _, run := range sample.written {
		missing -= run.chunks
	}
	// The cleaner must not start because of the segments that are away.
	spare := min(max(1, sp.spare()/speedBorrowShare), sp.spare()-l.freeTargetLocked())
	for each := l.chunksBelow(l.segBlocks); missing > 0 && len(sample.borrowed) < spare; missing -= each {
		sample.borrowed = append(sample.borrowed, sp.free.take())
	}
	sp.borrowed += len(sample.borrowed)
	return sample, nil
}

// fillBorrowed writes random bytes to the data areas of free segments, and returns what it wrote.
// Their headers stay as they are, so the segments are still free after a crash.
func (l *Log) fillBorrowed(ctx context.Context, segs []int, mem []byte) (filled []chunkRun, err error) {
	end := time.Now().Add(maxSpeedFill)
	if deadline, ok := ctx.Deadline(); ok {
		end = time.Now().Add(time.Until(deadline) / 2)
	}
	_, _ = crand.Read(mem) // It never fails. A drive could compress zeros.
	each := l.chunksBelow(l.segBlocks)
	for _, seg := range segs {
		var next atomic.Int64
		err := l.eachSpeedWorker(mem, func(buf []byte) error {
			for ctx.Err() == nil && time.Now().Before(end) {
				chunk := int(next.Add(1) - 1)
				if chunk >= each {
					break
				}
				if err := l.dev.Write([]iopath.WriteOp{{P: buf, Off: l.chunkOffset(seg, chunk)}}); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil || next.Load() == 0 {
			return filled, err
		}
		filled = append(filled, chunkRun{seg, min(int(next.Load()), each)})
	}
	return filled, nil
}

// endReadSpeed returns the borrowed segments to the free list.
func (l *Log) endReadSpeed(borrowed []int) {
	if l.info.Kind != KindFile {
		for _, seg := range borrowed {
			l.discard(seg)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, seg := range borrowed {
		l.space.free.add(seg, l.space.segs[seg].seq != 0)
	}
	l.space.borrowed -= len(borrowed)
	l.changed.Broadcast() // A put may be waiting for them.
	l.leaveLocked()
}
