package filecache

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// stats are the counters of a Cache.
type stats struct {
	filled, filledBytes, skippedBytes, evicted, noSpace, readBytes, damaged atomic.Uint64
}

// Stats are figures of a Cache.
type Stats struct {
	// Files and Bytes are what there is, Bytes with what is being filled and in use without a name.
	Files, Bytes int64
	// Filled and FilledBytes are what has come in, Evicted what has gone for lack of room, since Open.
	Filled, FilledBytes, Evicted uint64
	// NoSpace is how often the local file system was full.
	NoSpace uint64
	// PendingBytes is the memory of the data that waits for the disk.
	PendingBytes int64
	// SkippedBytes is the data that [Fill.Offer] has skipped since Open.
	SkippedBytes uint64
	// ReadBytes is the data that [Cache.ReadAt] has returned since Open.
	ReadBytes uint64
	// Damaged is the number of copies that were unreadable or failed a checksum since Open.
	Damaged uint64
}

// Stats are the figures of now.
func (c *Cache) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return Stats{
		Files: int64(len(c.files)), Bytes: c.bytes,
		Filled: c.stats.filled.Load(), FilledBytes: c.stats.filledBytes.Load(),
		Evicted: c.stats.evicted.Load(), NoSpace: c.stats.noSpace.Load(),
		PendingBytes: c.buffers.usedBytes(), SkippedBytes: c.stats.skippedBytes.Load(),
		ReadBytes: c.stats.readBytes.Load(), Damaged: c.stats.damaged.Load(),
	}
}

// Register registers the figures with reg, named claudefs_filecache_*.
func (c *Cache) Register(reg prometheus.Registerer) {
	gauge := func(name, help string, value func(Stats) float64) {
		reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "claudefs_filecache_" + name, Help: help},
			func() float64 { return value(c.Stats()) }))
	}
	counter := func(name, help string, value func(Stats) float64) {
		reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "claudefs_filecache_" + name, Help: help},
			func() float64 { return value(c.Stats()) }))
	}
	gauge("files", "Complete files in the cache directory.", func(s Stats) float64 { return float64(s.Files) })
	gauge("bytes", "Bytes used by files in the cache directory.", func(s Stats) float64 { return float64(s.Bytes) })
	counter("filled_total", "Files fetched into the cache directory.", func(s Stats) float64 { return float64(s.Filled) })
	counter("filled_bytes_total", "Bytes fetched into the cache directory.", func(s Stats) float64 { return float64(s.FilledBytes) })
	counter("skipped_bytes_total", "Bytes read but not stored because the cache's disk was too slow.", func(s Stats) float64 { return float64(s.SkippedBytes) })
	counter("read_bytes_total", "Bytes that the daemon has read from the cache directory.", func(s Stats) float64 { return float64(s.ReadBytes) })
	counter("damaged_total", "Files discarded because they were unreadable or failed a checksum.", func(s Stats) float64 { return float64(s.Damaged) })
	counter("evicted_total", "Files evicted to free space.", func(s Stats) float64 { return float64(s.Evicted) })
	counter("no_space_total", "Times that the local file system was full.", func(s Stats) float64 { return float64(s.NoSpace) })
}
