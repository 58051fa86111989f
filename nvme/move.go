package nvme

import (
	"bytes"
	"cmp"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

const (
	// maxCopied is the most payload that one copy moves, in bytes.
	maxCopied = cfs.MaxShardSize
	// copyHeaders is the most batch headers that one copy reads.
	copyHeaders = 64
	// maxCopies bounds the cleaner's copies in flight.
	maxCopies = 8
	// copyBufferBytes is the size of a copyBuffer.
	copyBufferBytes = cfs.BlockSize + maxCopied + copyHeaders*cfs.BlockSize
)

// copyBuffer is the memory of one copy.
type copyBuffer struct {
	batch   []byte // a block for the new header, followed by the payloads
	headers []byte // the old batch headers
}

// copyBuffer returns the memory of the i-th copy. Only the first is in the arena: the others take
// no memory until a device needs them, and are not locked.
func (l *Log) copyBuffer(i int) copyBuffer {
	if i == 0 {
		return copyBuffer{l.copyMem.WithHeadroom(), l.copyHeaderMem.Bytes()}
	}
	mem := l.extraCopyMem.p[(i-1)*copyBufferBytes:][:copyBufferBytes]
	return copyBuffer{mem[:cfs.BlockSize+maxCopied], mem[cfs.BlockSize+maxCopied:]}
}

// evacuation moves the live records out of one segment, with several copies in flight. The cleaner
// runs one at a time, which is what cleanerFloor allows for. Guarded by Log.mu.
type evacuation struct {
	l      *Log
	from   *segment
	header segmentHeader // of from
	idle   bool          // it yields to puts and gets

	lines      []footerLine // the records that no copy has taken yet, by position
	batches    []*batch     // written or in flight
	yielded    bool
	unreadable bool
	err        error
}

// evacuateLocked moves the live records out of a segment. It releases mu meanwhile. If it returns
// nil, the segment is empty, unless the log is closing or idle cleaning has yielded.
func (l *Log) evacuateLocked(seg, copies int, idle bool) (yielded bool, err error) {
	s := &l.space.segs[seg]
	s.readers++ // It may become empty meanwhile, but must not be freed.
	defer l.endReadLocked(seg)
	lines, err := l.linesLocked(seg)
	if err != nil {
		s.unreaped = true
		return false, err
	}
	slices.SortFunc(lines, func(a, b footerLine) int { return cmp.Compare(a.payload, b.payload) })
	e := &evacuation{l: l, from: s, header: s.header(&l.sb, uint32(seg)), idle: idle, lines: lines}
	l.mu.Unlock()
	var group sync.WaitGroup
	for i := range copies {
		group.Go(func() { e.copyAll(l.copyBuffer(i)) })
	}
	group.Wait()
	l.mu.Lock()
	for _, b := range e.batches {
		for b.state != batchAnswered {
			l.changed.Wait()
		}
		e.err = cmp.Or(e.err, b.err)
	}
	s.unreaped = s.unreaped || e.unreadable
	return e.yielded, e.err
}

// copyAll copies records through one buffer until none is left or the evacuation ends.
func (e *evacuation) copyAll(buf copyBuffer) {
	l := e.l
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(e.lines) > 0 && e.err == nil && !l.stopping && l.broken == nil {
		if e.idle && !l.idle.goesOn(l.stats.Gets) {
			e.yielded = true
			return
		}
		if lines := e.takeLocked(); len(lines) > 0 {
			err := e.copyLocked(lines, buf)
			e.err = cmp.Or(e.err, err)
		}
	}
}

// takeLocked removes and returns the next live records that fit one buffer and one batch.
func (e *evacuation) takeLocked() []footerLine {
	var taken []footerLine
	room, blocks, headers := entryRoom, 0, 0
	for ; len(e.lines) > 0; e.lines = e.lines[1:] {
		f := e.lines[0]
		if !e.from.bits.get(uint32(f.payload)) {
			continue
		}
		if len(taken) == 0 || f.header != taken[len(taken)-1].header {
			headers++
		}
		distance := blocks + 1
		blocks += int(f.blocks)
		room -= entryBytes(f.record().Len)
		if room < 0 || blocks*cfs.BlockSize > maxCopied || headers > copyHeaders || distance > maxHeaderDistance {
			break
		}
		taken = append(taken, f)
	}
	return taken
}

// copyLocked reads records and writes them to the next stream. It releases mu meanwhile. They count
// as moved once their batch is durable.
//
// It splits the batch at the end of a segment, and at a record that was deleted during the read. A
// running checkpoint would not know about a copy of that record.
func (e *evacuation) copyLocked(lines []footerLine, buf copyBuffer) error {
	l, to := e.l, min(e.from.stream+1, oldStream)
	l.mu.Unlock()
	puts, damaged, err := e.read(lines, buf)
	l.mu.Lock()
	l.stats.CRCFailures += uint64(damaged)
	if err != nil {
		e.unreadable = true
		if cfs.KindOf(err) != cfs.Corrupt {
			l.readFailedLocked(e.header.index, 0, err)
		}
		return err
	}
	// Each header overwrites the block before its first payload, which is no longer needed.
	for mem := buf.batch; len(puts) > 0; {
		if !e.isLive(puts[0]) {
			mem, puts = mem[puts[0].rec.Len:], puts[1:]
			continue
		}
		if err := l.roomLocked(to, batchBlocks(puts[:1]), 1); err != nil {
			return err
		}
		n := e.fitting(puts, &l.space.segs[l.space.streams[to].open])
		if n == 0 {
			continue // The record was deleted during the wait.
		}
		b := l.startLocked(to, puts[:n:n]) // There is room, so it keeps the lock.
		l.moves, e.batches = append(l.moves, b), append(e.batches, b)
		l.mu.Unlock()
		l.encode(b, mem)
		l.write(b, nil)
		l.mu.Lock()
		mem, puts = mem[(b.blocks-1)*cfs.BlockSize:], puts[n:]
	}
	return nil
}

func (e *evacuation) isLive(p *put) bool { return e.from.bits.get(p.from.payload) }

// fitting returns how many of the first puts are live and fit into an open segment as one batch.
func (e *evacuation) fitting(puts []*put, open *segment) int {
	blocks := uint32(1)
	for i, p := range puts {
		blocks += p.rec.Len / cfs.BlockSize
		if !e.isLive(p) || !open.fits(blocks, uint32(i+1), e.l.segBlocks) {
			return i
		}
	}
	return len(puts)
}

// read reads records and their checksums into buf. A damaged payload is moved as it is: its reader
// detects the damage, and a repair finds the record by its key.
func (e *evacuation) read(lines []footerLine, buf copyBuffer) (puts []*put, damaged int, err error) {
	l, h, seg := e.l, &e.header, int(e.header.index)
	mem, headerMem := buf.batch[cfs.BlockSize:], buf.headers
	var ops []iopath.ReadOp
	at, headers := 0, 0
	for i := range lines {
		f := &lines[i]
		if i == 0 || f.header != lines[i-1].header {
			ops = append(ops, iopath.ReadOp{P: headerMem[headers*cfs.BlockSize:][:cfs.BlockSize], Off: l.segOffset(seg, uint32(f.header))})
			headers++
		}
		n := int(f.blocks) * cfs.BlockSize
		ops = append(ops, iopath.ReadOp{P: mem[at : at+n], Off: l.segOffset(seg, uint32(f.payload))})
		at += n
	}
	if err := l.dev.ReadMany(ops); err != nil {
		return nil, 0, err
	}
	at, headers = 0, -1
	var entries []batchEntry
	for i := range lines {
		f := &lines[i]
		if i == 0 || f.header != lines[i-1].header {
			headers++
			off := l.segOffset(seg, uint32(f.header))
			if _, entries, err = decodeBatch(headerMem[headers*cfs.BlockSize:][:cfs.BlockSize], h, uint32(f.header), off, entries[:0]); err != nil {
				return nil, damaged, cfs.Errorf("device "+l.info.Path, cfs.Corrupt, "batch header at offset %d: %w", off, err)
			}
		}
		j := slices.IndexFunc(entries, func(b batchEntry) bool { return b.block == uint32(f.payload) && b.rec == f.record() })
		if j < 0 {
			return nil, damaged, cfs.Errorf("device "+l.info.Path, cfs.Corrupt, "the batch header at offset %d does not list record %s", l.segOffset(seg, uint32(f.header)), f.key)
		}
		p := &put{rec: f.record(), crcs: bytes.Clone(entries[j].crcs), revision: entries[j].revision, from: location{uint32(seg), uint32(f.header), uint32(f.payload)}}
		if !payloadWhole(f.key, 0, mem[at:at+int(p.rec.Len)], p.crcs) {
			damaged++
			l.log.Warn("damaged record", "key", f.key.String(), "offset", l.segOffset(seg, uint32(f.payload)))
		}
		at += int(p.rec.Len)
		puts = append(puts, p)
	}
	return puts, damaged, nil
}

// movedLocked points the index to the copy of a record, unless the record was deleted meanwhile.
func (l *Log) movedLocked(p *put, b *batch, payload uint32) {
	if !l.index.replace(p.rec.Key, p.from, location{uint32(b.seg), b.block, payload}) {
		l.space.dirty.add(b.seg) // a bitmap has to cover it
		return
	}
	blocks := p.rec.Len / cfs.BlockSize
	hot := l.crcs.get(cacheKey(p.from.seg, p.from.payload)) != nil
	l.rememberLocked(b.seg, payload, blocks)
	l.forgetLocked(&entry{key: p.rec.Key, seg: p.from.seg, header: p.from.header, payload: p.from.payload, blocks: blocks})
	if hot {
		l.crcs.put(cacheKey(uint32(b.seg), payload), p.crcs)
	}
	l.stats.CopiedBytes += uint64(p.rec.Len)
}
