package bpf

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/latency"
)

// subBits is log2 of how many buckets the programs have for each power of two (SUB_BITS):
// a quantile is at most an eighth above the truth, and never below.
const subBits = 3

// Key names a histogram. [Series] says which fields it has.
type Key struct {
	Series    Series `json:"series"`
	PID       int    `json:"pid,omitempty"`
	Op        string `json:"op,omitempty"`
	Object    string `json:"object,omitempty"`
	SizeBytes int    `json:"size_bytes,omitempty"` // the least power of two that holds it
}

// Snapshot is what was counted until a moment.
type Snapshot struct {
	At        time.Time
	Latencies map[Key]*latency.Histogram
	// Lost is how many latencies found no room among the keys or what is underway.
	Lost uint64
	// ended are processes that no later snapshot has: what that has under their ids is of others.
	ended map[int]bool
}

// Since is what was counted after old, an earlier snapshot of the same tracer: only keys
// that something is left of.
func (s *Snapshot) Since(old *Snapshot) *Snapshot {
	diff := &Snapshot{At: s.At, Latencies: map[Key]*latency.Histogram{}, Lost: s.Lost - old.Lost}
	for k, h := range s.Latencies {
		o := old.Latencies[k]
		if old.ended[k.PID] {
			o = nil
		}
		if o != nil && o.Count() == h.Count() {
			continue
		}
		h := *h
		if o != nil {
			h.Sub(o)
		}
		diff.Latencies[k] = &h
	}
	return diff
}

// Merged is one histogram of all keys that match.
func (s *Snapshot) Merged(match func(Key) bool) *latency.Histogram {
	sum := new(latency.Histogram)
	for k, h := range s.Latencies {
		if match(k) {
			sum.Merge(h)
		}
	}
	return sum
}

// Snapshot reads what was counted since the tracer was opened. What a process has
// counted is in one snapshot after its end, and then makes room for others.
func (t *Tracer) Snapshot() (*Snapshot, error) {
	const op = "read latency histograms from the kernel"
	t.mu.Lock()
	defer t.mu.Unlock()
	s := &Snapshot{At: time.Now(), Latencies: map[Key]*latency.Histogram{}, ended: map[int]bool{}}
	var key traceKey
	var processors []traceHistogram
	var last []traceKey // of processes that have ended
	all := t.latencies.Iterate()
	for all.Next(&key, &processors) {
		switch {
		case key.Series == traceSeriesLOST:
			s.Lost = histogramOf(processors).Count()
		case key.Pid != 0 && !t.looksAt(key.Pid):
			last = append(last, key)
		default:
			s.Latencies[t.key(&key)] = histogramOf(processors)
		}
	}
	if err := all.Err(); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	for _, key := range last {
		if err := t.latencies.LookupAndDelete(&key, &processors); err != nil {
			return nil, cfs.E(op, cfs.KindOf(err), err)
		}
		s.Latencies[t.key(&key)] = histogramOf(processors)
		s.ended[int(key.Pid)] = true
	}
	return s, nil
}

// looksAt reports that a process is looked at, and has not ended.
func (t *Tracer) looksAt(pid uint32) bool {
	var yes uint8
	return !errors.Is(t.processes.Lookup(pid, &yes), ebpf.ErrKeyNotExist)
}

// histogramOf is what all processors have counted.
func histogramOf(processors []traceHistogram) *latency.Histogram {
	h := new(latency.Histogram)
	for i := range processors {
		h.AddBuckets(processors[i].Counts[:], subBits, processors[i].TotalNs)
	}
	return h
}

// key is what the programs mean by k.
func (t *Tracer) key(k *traceKey) Key {
	key := Key{Series: Series(k.Series), PID: int(k.Pid), Op: t.names.of(Series(k.Series), k.Op)}
	if k.SizeLog2 > 0 {
		key.SizeBytes = 1 << k.SizeLog2
	}
	id := binary.NativeEndian.Uint64(k.Object.Name[:])
	switch key.Series {
	case Uring:
		key.Object = fmt.Sprintf("ring %d", t.ring(id))
	case Fuse:
		const minorBits = 20 // of the kernel's own form of a device number
		key.Object = fmt.Sprintf("%d:%d", id>>minorBits, id&(1<<minorBits-1))
	default:
		key.Object = unix.ByteSliceToString(k.Object.Name[:])
	}
	return key
}

// ring is the number of a ring: they count from 1 in the order in which they are first seen.
func (t *Tracer) ring(address uint64) int {
	n, known := t.rings[address]
	if !known {
		n = len(t.rings) + 1
		t.rings[address] = n
	}
	return n
}
