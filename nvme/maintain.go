package nvme

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

// maintainBytes is the memory in which the maintainer encodes headers and
// bitmaps, and that in which it encodes footers.
const maintainBytes = 256 << 10

// maintain is the goroutine that writes what belongs to segments and not to
// records: it keeps a prepared segment ahead of puts, ends the life of dead
// segments, writes footers and, now and then, the bitmaps that have changed.
// It alone writes these, so they never meet a new life of their segment.
func (l *Log) maintain() {
	l.mu.Lock()
	defer l.mu.Unlock()
	var due *time.Timer
	due = time.AfterFunc(l.interval, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.checkpoint.due = true
		if l.space.hostFull { // there may be room again
			l.space.hostFull, l.space.fullOver, l.space.stuck = false, false, false
		}
		l.changed.Broadcast()
		if !l.stop {
			due.Reset(l.interval)
		}
	})
	defer due.Stop()
	for {
		step := l.nextStepLocked()
		if step == nil {
			if l.stop {
				break
			}
			l.changed.Wait()
			continue
		}
		l.space.preparing = true
		err := step()
		l.space.preparing = false
		if err != nil {
			l.failedLocked(&l.upkeepFailures, err)
			l.flushFailedLocked(nil, err) // it may have been a flush that failed, for puts too
		}
		l.changed.Broadcast()
	}
	if l.broken == nil {
		l.closeErr = l.checkpointLocked()
	}
}

// nextStepLocked is what the maintainer does next, nil for nothing.
func (l *Log) nextStepLocked() func() error {
	if l.broken != nil {
		return nil
	}
	if to := l.wantsSegmentLocked(); to != none {
		return func() error { return l.prepareLocked(to) }
	}
	if c := &l.checkpoint; c.pending() {
		if c.delayed++; c.delayed > maxCheckpointDelay {
			return l.checkpointStepLocked
		}
	}
	if len(l.space.dead) > 0 && !l.space.fullOver {
		return l.freeDeadLocked
	}
	for _, seg := range l.space.sealed {
		if s := &l.space.segs[seg]; s.writers == 0 {
			return func() error { return l.writeFooterLocked(seg) }
		}
	}
	if l.checkpoint.pending() {
		return l.checkpointStepLocked
	}
	return nil
}

// writeSegmentHeaders writes headers of segments and makes them durable.
func (l *Log) writeSegmentHeaders(segs []int, headers []segmentHeader) error {
	const each = segHeaderBlocks * cfs.BlockSize
	since := l.flusher.began()
	ops := make([]iopath.WriteOp, len(segs))
	for i, seg := range segs {
		off := l.segOffset(seg, 0)
		p := l.maintainMem.Bytes()[i*each : (i+1)*each]
		encodeSegment(p, &headers[i], off)
		ops[i] = iopath.WriteOp{P: p, Off: off}
	}
	if err := l.dev.Write(ops); err != nil {
		return err
	}
	return l.flusher.flush(since)
}

// writeFooterLocked writes the footer of a sealed segment whose batches have all
// been answered, releasing mu meanwhile. Records that failed or were deleted by
// now are not in it. It needs no flush: without a footer a start follows the
// batch headers, and with one it need not doubt any payload.
func (l *Log) writeFooterLocked(seg int) error {
	sp := &l.space
	s := &sp.segs[seg]
	sp.sealed = slices.DeleteFunc(sp.sealed, func(i int) bool { return i == seg })
	lines := slices.DeleteFunc(s.lines, func(f footerLine) bool { return !s.bits.get(uint32(f.payload)) })
	s.lines = nil
	h := s.header(&l.sb, uint32(seg))
	at := fill{s.tail, s.payload}
	l.mu.Unlock()
	err := l.writeFooter(&h, at, lines)
	l.mu.Lock()
	if s.footed = err == nil; s.footed {
		l.upkeepFailures = 0
	}
	return err
}

func (l *Log) writeFooter(h *segmentHeader, at fill, lines []footerLine) error {
	parts := footerBlocks(uint32(len(lines)))
	first := l.segBlocks - parts
	mem := l.maintainFooter.Bytes()
	for part := uint32(0); part < parts; {
		n := min(parts-part, maintainBytes/cfs.BlockSize)
		off := l.segOffset(int(h.index), first+part)
		for i := range n {
			encodeFooterPart(mem[i*cfs.BlockSize:(i+1)*cfs.BlockSize], h, at, lines, part+i, off+int64(i)*cfs.BlockSize)
		}
		if err := l.dev.Write([]iopath.WriteOp{{P: mem[:n*cfs.BlockSize], Off: off}}); err != nil {
			return err
		}
		part += n
	}
	return nil
}
