package nvme

import (
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
)

// Usage is the part of LogStats that can be read without waiting for the log.
type Usage struct {
	CapacityBytes, UsableBytes int64
	UsedBytes, LiveBytes       int64
	Failed                     bool
}

// gauges holds copies of a log's state. They are written under Log.mu, and read without it.
type gauges struct {
	usedBytes, liveBytes atomic.Int64
	feedPosition         atomic.Uint64
	failed               atomic.Bool
}

// Usage returns the log's space and health. It takes no lock, so its fields may differ by the
// operations in progress.
func (l *Log) Usage() Usage {
	segments := int64(l.sb.segments() - reserveSegments)
	dataBytes := int64(l.segBlocks-l.firstData) * cfs.BlockSize
	// A segment's end may be too short for the next record, and the cleaner leaves leastWin dead.
	usable := int64(float64(dataBytes-min(cfs.MaxShardSize, dataBytes/4)) * (1 - leastWin))
	return Usage{
		CapacityBytes: segments * dataBytes,
		UsableBytes:   segments * usable,
		UsedBytes:     min(l.gauges.usedBytes.Load(), segments*dataBytes),
		LiveBytes:     l.gauges.liveBytes.Load(),
		Failed:        l.gauges.failed.Load(),
	}
}

// FeedPosition returns the position that is stored on the device, or 0. The records that the feed
// lists up to there stay deleted after a crash. It takes no lock.
func (l *Log) FeedPosition() uint64 { return l.gauges.feedPosition.Load() }
