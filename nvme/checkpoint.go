package nvme

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

const (
	// checkpointStepBytes bounds the bitmaps that one step of a checkpoint writes. Scattered deletes
	// can change a gigabyte of them on a large device, and puts need new segments meanwhile.
	checkpointStepBytes = 4 << 20
	// maxCheckpointDelay bounds the other steps of the maintainer that a checkpoint waits for.
	maxCheckpointDelay = 8
)

// checkpoint is the progress of writing the changed bitmaps, and then the feed position that they
// cover. Guarded by Log.mu.
//
// It proceeds in steps, in the order of the segments. Each step flushes what it wrote, so a segment
// can be freed and reused between two steps.
//
// Deletes that arrive meanwhile may be included, which only makes them durable early. A record that
// the cleaner moves meanwhile lies beyond what the bitmap of its new segment covers, so it is live.
type checkpoint struct {
	stepBytes int // checkpointStepBytes, except in tests

	due     bool
	running bool
	feed    uint64 // the position to store at the end
	next    int    // the first segment that has not been visited
	delayed int    // other steps since its last one
}

// pending reports whether there is a step to take.
func (c *checkpoint) pending() bool { return c.due || c.running }

// checkpointLocked writes a whole checkpoint. It releases mu while it writes.
func (l *Log) checkpointLocked() error {
	for {
		if err := l.checkpointStepLocked(); err != nil || !l.checkpoint.running {
			return err
		}
	}
}

// checkpointStepLocked starts or continues a checkpoint. It releases mu while it writes. An error
// ends the checkpoint.
func (l *Log) checkpointStepLocked() error {
	c := &l.checkpoint
	if !c.running {
		c.due, c.running, c.feed, c.next = false, true, l.feed, 0
		l.stats.Checkpoints++
		// Batches in flight may hold deleted records, which the bitmaps must cover.
		for _, b := range l.doubtfulLocked() {
			for b.state != batchAnswered {
				l.changed.Wait()
			}
		}
	}
	c.delayed = 0
	err := l.writeBitmapsLocked()
	if err == nil && l.space.dirty.next(c.next) != none {
		return nil
	}
	c.running = false
	if err != nil || c.feed == l.state.feedPosition {
		return err
	}
	return l.writeStateLocked(deviceState{generation: l.state.generation + 1, feedPosition: c.feed})
}

// writeBitmapsLocked durably writes the checkpoint's next bitmaps. It releases mu meanwhile.
func (l *Log) writeBitmapsLocked() (err error) {
	slotBytes := int(bitmapBlocks(l.segBlocks)) * cfs.BlockSize
	since := l.flusher.began()
	var written []int
	limit := max(1, l.checkpoint.stepBytes/slotBytes)
	for err == nil {
		var ops []iopath.WriteOp
		for mem := l.maintainMem.Bytes(); len(mem) >= slotBytes && len(written) < limit; mem = mem[slotBytes:] {
			seg := l.nextDirtyLocked()
			if seg == none {
				break
			}
			written = append(written, seg)
			ops = append(ops, l.encodeBitmapLocked(seg, mem[:slotBytes]))
		}
		if len(ops) == 0 {
			break
		}
		l.mu.Unlock()
		err = l.dev.Write(ops)
		l.mu.Lock()
	}
	if err == nil && len(written) > 0 {
		l.mu.Unlock()
		err = l.flusher.flush(since)
		l.mu.Lock()
	}
	for _, seg := range written {
		if err != nil {
			l.space.dirty.add(seg) // The retry uses the same slot, so the other one stays intact.
			continue
		}
		l.space.segs[seg].generation++
		l.upkeepFailures = 0
	}
	return err
}

// nextDirtyLocked marks the checkpoint's next segment as clean and returns it, or none.
func (l *Log) nextDirtyLocked() int {
	for {
		seg := l.space.dirty.next(l.checkpoint.next)
		if seg == none {
			return none
		}
		l.space.dirty.remove(seg)
		l.checkpoint.next = seg + 1
		if l.space.segs[seg].state != segKept {
			return seg
		}
	}
}

// encodeBitmapLocked encodes the next generation of a segment's bitmap into slot.
func (l *Log) encodeBitmapLocked(seg int, slot []byte) iopath.WriteOp {
	s := &l.space.segs[seg]
	h := s.header(&l.sb, uint32(seg))
	next := bitmapHeader{generation: s.generation + 1, covered: s.settled()}
	off := l.segOffset(seg, segHeaderBlocks+uint32(next.generation%bitmapSlots)*bitmapBlocks(l.segBlocks))
	encodeBitmap(slot, &h, &next, s.bits, off)
	return iopath.WriteOp{P: slot, Off: off}
}

// writeStateLocked stores the device's state durably. It releases mu meanwhile.
func (l *Log) writeStateLocked(st deviceState) error {
	p := l.maintainMem.Bytes()[:cfs.BlockSize]
	encodeState(p, l.sb.UUID, &st)
	l.mu.Unlock()
	since := l.flusher.began()
	err := l.dev.Write([]iopath.WriteOp{{P: p, Off: stateOffset(st.generation)}})
	if err == nil {
		err = l.flusher.flush(since)
	}
	l.mu.Lock()
	if err == nil {
		l.state = st
		l.gauges.feedPosition.Store(st.feedPosition)
		l.upkeepFailures = 0
	}
	return err
}
