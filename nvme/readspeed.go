package nvme

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// ReadSpeed keeps 2 MiB in flight. That fills a drive, and delays its other requests only briefly.
	speedReadBytes = 256 << 10
	speedReaders   = 8
	// maxSpeedSegments bounds the segments that ReadSpeed examines under the log's lock.
	maxSpeedSegments = 4096
)

// ReadSpeed reads random parts of the device until ctx ends, and returns the rate. It reads full
// segments if it finds any. Otherwise it sets empty: a drive may answer those reads without its
// media.
func (l *Log) ReadSpeed(ctx context.Context) (bytesPerSecond uint64, empty bool, err error) {
	mem, err := newScratch(speedReaders * speedReadBytes)
	if err != nil {
		return 0, false, err
	}
	defer mem.free()
	segments, empty, err := l.beginReadSpeed()
	if err != nil {
		return 0, false, err
	}
	var group sync.WaitGroup
	var bytes atomic.Uint64
	errs, began := make([]error, speedReaders), time.Now()
	for i := range speedReaders {
		group.Go(func() {
			buf := mem.p[i*speedReadBytes:][:speedReadBytes]
			for first := true; first || errs[i] == nil && ctx.Err() == nil; first = false {
				off := l.segOffset(segments[rand.N(len(segments))], 0) + int64(rand.N(l.sb.SegmentBytes/speedReadBytes))*speedReadBytes
				errs[i] = l.dev.Read(buf, off)
				bytes.Add(speedReadBytes)
			}
		})
	}
	group.Wait()
	rate := float64(bytes.Load()) / max(time.Since(began), 1).Seconds()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leaveLocked()
	return uint64(rate), empty, cmp.Or(errs...)
}

// beginReadSpeed chooses the segments, and makes Close wait. It does not pin them, because their
// content does not matter.
func (l *Log) beginReadSpeed() (segments []int, empty bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, false, cfs.E("device "+l.info.Path, cfs.Closed, nil)
	}
	if l.broken != nil {
		return nil, false, l.broken
	}
	l.active++
	var others []int
	for seg, n := 0, len(l.space.segs); seg < n; seg += 1 + n/maxSpeedSegments {
		if l.space.segs[seg].state == segFull {
			segments = append(segments, seg)
		} else {
			others = append(others, seg)
		}
	}
	if len(segments) == 0 {
		return others, true, nil
	}
	return segments, false, nil
}
