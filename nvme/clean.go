package nvme

import (
	"encoding/binary"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// leastWin is the least part of a segment that must be dead for it to be
	// cleaned: below, cleaning costs more than sixteen times what it wins.
	leastWin = 1.0 / 16
	// aheadShare is the part of all segments, one in this many, that the cleaner keeps free for
	// bursts of puts.
	aheadShare = 50
	// aheadSlackShare limits that to a part of the space without live records. Write amplification
	// is about inversely proportional to the dead space, so it rises by at most a seventh.
	aheadSlackShare = 8
)

// clean is the goroutine that moves live records out of segments that are mostly
// dead, so that these can be used again.
//
// Which segment comes next is chosen by what cleaning it wins, how long that
// is likely to last, and what it costs (Rosenblum and Ousterhout, The Design
// and Implementation of a Log-Structured File System, 1992): dead part times
// age, over what has to be read and written. Moved records go to the next
// stream: what has lived through a cleaning or two lives long, and is not
// moved again and again together with what dies young.
func (l *Log) clean() {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.watchIdleLocked()()
	for !l.stopping {
		if !l.cleanStepLocked() {
			l.changed.Wait()
		}
	}
}

// cleanStepLocked cleans one segment, and releases mu meanwhile. It reports whether there was one
// to clean.
func (l *Log) cleanStepLocked() bool {
	sp := &l.space
	if l.broken != nil || sp.stuck {
		return false
	}
	seg, idle := l.nextVictimLocked()
	if seg == none {
		return false
	}
	short := sp.reusable() < cleanBelow
	sp.cleaning, sp.victim = true, seg
	yielded, err := l.evacuateLocked(seg, l.copiesLocked(), idle)
	sp.cleaning, sp.victim = false, none
	switch {
	case short:
		sp.fruitless++
	case idle && !yielded:
		l.idle.cleaned(l.ledger.occupied)
	}
	switch s := &sp.segs[seg]; {
	case err == nil && s.live == 0:
		l.stats.Cleaned++
	case cfs.KindOf(err) == cfs.NoSpace:
		sp.stuck = true
	case err == nil && yielded: // The remaining records are moved later.
	case !l.stopping && l.broken == nil:
		l.log.Error("cannot clean a segment", "segment", seg, "left", s.live, "err", err)
		s.unreaped = s.unreaped || err == nil // Its footer omits live records.
	}
	l.accountLocked(seg)
	l.changed.Broadcast()
	return true
}

// victimLocked is the segment to clean next, none when no one is worth it.
func (l *Log) victimLocked() int {
	best, _ := l.ledger.victims.best(l.space.lastSeq)
	return best
}

// freeTargetLocked returns the number of free segments that the cleaner works towards. Unlike
// cleanBelow, it does not reduce the capacity: puts may use them.
func (l *Log) freeTargetLocked() int {
	segments := len(l.space.segs)
	slack := segments - int(l.ledger.used/int64(l.segBlocks-l.firstData))
	return max(cleanBelow, min(segments/aheadShare, slack/aheadSlackShare))
}

// copiesLocked returns how many copies the cleaner should have in flight. It takes more of the
// device's bandwidth as the free segments run out.
func (l *Log) copiesLocked() int {
	free, target := l.space.reusable(), l.freeTargetLocked()
	switch {
	case free < cleanBelow:
		return maxCopies
	case free >= target:
		return 1
	}
	return 1 + (maxCopies-1)*(target-free)/(target-cleanBelow+1)
}

// linesLocked is the records of a full segment, dead ones too. It may read the
// device, releasing mu.
func (l *Log) linesLocked(seg int) ([]footerLine, error) {
	s := &l.space.segs[seg]
	if !s.footed {
		if s.lines != nil {
			return slices.Clone(s.lines), nil
		}
	}
	h := s.header(&l.sb, uint32(seg))
	l.mu.Unlock()
	defer l.mu.Lock()
	found, err := l.readSegment(&h)
	if err != nil {
		return nil, err
	}
	return found.lines, nil
}

// payloadWhole compares a piece of a record's payload, from a block of it on, with its checksums.
func payloadWhole(k Key, block uint32, p, crcs []byte) bool {
	for len(p) > 0 {
		if payloadCRC(k, block, p[:cfs.BlockSize]) != binary.LittleEndian.Uint32(crcs[block*crcBytes:]) {
			return false
		}
		p = p[cfs.BlockSize:]
		block++
	}
	return true
}
