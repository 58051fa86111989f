package nvme

import (
	"bytes"
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

// The speed of a modelDrive.
const (
	modelWriteBytesPerNS = 3
	modelReadBytesPerNS  = 6
	modelLatency         = 80 * time.Microsecond
)

// The layout of a modelDrive's initial segments.
const (
	modelRecords     = 63 // of a segment
	modelShardBlocks = cfs.MaxShardSize / cfs.BlockSize
)

// modelDrive is a drive of any size on which shards of 1 MiB have been replaced at random for a
// long time. It computes the initial metadata when it is read, and stores only the metadata that is
// written later. It keeps no payloads, so the cleaner's checksums fail at the first block and take
// no time. It does not keep bitmaps either, so it can be opened only once.
type modelDrive struct {
	layout
	filled int     // segments that initially hold records
	decay  float64 // the oldest of them has exp(-decay) of its records left

	mu      sync.Mutex
	written map[int]map[uint32][]byte // by segment and block
	timing  modelTiming
	busy    [2]time.Time  // until when it writes, and reads
	hold    chan struct{} // if not nil, the cleaner's reads wait until it is closed
	onWrite func(seg int, block uint32)
}

// modelTiming says how operations take simulated time.
type modelTiming int

const (
	untimed    modelTiming = iota
	fullDuplex             // reads and writes do not delay each other
	halfDuplex             // they share one queue
)

// newModelDrive returns a drive with cleanBelow free segments, and the given part of its usable
// bytes live.
func newModelDrive(sizeBytes int64, full float64) *modelDrive {
	sb := Superblock{
		ClusterID: testCluster, Device: cfs.MakeDeviceID(1, 0), UUID: cfs.UUID{1}, Generation: 1,
		SizeBytes: sizeBytes, SegmentBytes: DefaultSegmentBytes,
	}
	d := &modelDrive{layout: newLayout(nil, sb), filled: sb.segments() - cleanBelow, written: map[int]map[uint32][]byte{}}
	live := full * (1 - leastWin) * float64(sb.segments()-reserveSegments) / float64(d.filled)
	for d.decay = 0.001; (1-math.Exp(-d.decay))/d.decay > live; {
		d.decay += 0.001
	}
	return d
}

// modelKey returns the key of the n-th record. Each session writes a GiB.
func modelKey(n uint32) Key {
	return Key{Stripe: cfs.StripeID{Session: cfs.SessionID(1 + n>>10), Counter: uint64(n)}}
}

// eachLive visits the initial live records of a segment.
func (d *modelDrive) eachLive(seg int, visit func(slot int)) {
	var rng rand.PCG
	rng.Seed(uint64(seg), 1)
	limit := uint64(math.Exp(-d.decay*float64(d.filled-seg)/float64(d.filled)) * (1 << 32))
	for slot := range modelRecords {
		if rng.Uint64()>>32 < limit {
			visit(slot)
		}
	}
}

func (d *modelDrive) line(seg, slot int) footerLine {
	header := uint16(int(d.firstData) + slot*(1+modelShardBlocks))
	return footerLine{
		key: modelKey(uint32(seg*modelRecords + slot)), group: group{cfs.PGID(1 + slot), 1},
		header: header, payload: header + 1, blocks: modelShardBlocks,
	}
}

// initial computes a block of a segment that has not been reused. blk is zero.
func (d *modelDrive) initial(blk []byte, seg int, block uint32) {
	h := segmentHeader{uuid: d.sb.UUID, seq: uint64(seg + 1), salt: uint64(seg + 1), index: uint32(seg), bytes: d.sb.SegmentBytes, stream: oldStream}
	end := fill{tail: uint32(d.line(seg, modelRecords).header), payload: modelRecords * modelShardBlocks}
	off := d.segOffset(seg, block)
	switch {
	case block == 0:
		encodeSegment(blk[:segHeaderBlocks*cfs.BlockSize], &h, off)
	case block == segHeaderBlocks+1:
		bits := newBitmap(d.segBlocks)
		d.eachLive(seg, func(slot int) { bits.set(uint32(d.line(seg, slot).payload)) })
		encodeBitmap(blk, &h, &bitmapHeader{generation: 1, covered: end.tail}, bits, off)
	case block == d.segBlocks-1:
		var lines [modelRecords]footerLine
		for slot := range lines {
			lines[slot] = d.line(seg, slot)
		}
		encodeFooterPart(blk, &h, end, lines[:], 0, off)
	case block >= d.firstData && block < end.tail && (block-d.firstData)%(1+modelShardBlocks) == 0:
		line := d.line(seg, int(block-d.firstData)/(1+modelShardBlocks))
		rec, enc := line.record(), newBatchEncoder(blk)
		enc.add(&rec, 0, make([]byte, modelShardBlocks*crcBytes))
		enc.seal(&batchHeader{seq: h.seq, salt: h.salt, block: block, payloadBlocks: modelShardBlocks}, off)
	}
}

func (d *modelDrive) locate(off int64) (seg int, block uint32) {
	off -= HeaderAreaBytes
	return int(off / DefaultSegmentBytes), uint32(off % DefaultSegmentBytes / cfs.BlockSize)
}

func (d *modelDrive) Info() Info {
	return Info{Path: "model", SizeBytes: d.sb.SizeBytes, WriteThrough: true, LogicalBlockBytes: cfs.BlockSize}
}

func (d *modelDrive) Read(p []byte, off int64) error {
	d.mu.Lock()
	d.readLocked(p, off)
	d.unlockAndWait(true, len(p))
	return nil
}

func (d *modelDrive) ReadMany(ops []iopath.ReadOp) error {
	d.mu.Lock()
	if hold := d.hold; hold != nil {
		d.mu.Unlock()
		<-hold
		d.mu.Lock()
	}
	n := 0
	for _, op := range ops {
		d.readLocked(op.P, op.Off)
		n += len(op.P)
	}
	d.unlockAndWait(true, n)
	return nil
}

func (d *modelDrive) readLocked(p []byte, off int64) {
	if len(p) >= cfs.MaxShardSize {
		return
	}
	clear(p)
	if off < HeaderAreaBytes {
		return
	}
	seg, block := d.locate(off)
	blocks, reused := d.written[seg]
	for ; len(p) > 0; p, block = p[cfs.BlockSize:], block+1 {
		if reused {
			copy(p, blocks[block])
		} else if seg < d.filled {
			d.initial(p[:cfs.BlockSize], seg, block)
		}
	}
}

func (d *modelDrive) Write(ops []iopath.WriteOp) error {
	d.mu.Lock()
	n := 0
	for _, op := range ops {
		n += len(op.P)
		if op.Off < HeaderAreaBytes {
			continue
		}
		seg, block := d.locate(op.Off)
		if block == 0 {
			d.written[seg] = map[uint32][]byte{}
		} else if block >= d.firstData {
			d.written[seg][block] = bytes.Clone(op.P[:cfs.BlockSize])
		}
		if d.onWrite != nil {
			d.onWrite(seg, block)
		}
	}
	d.unlockAndWait(false, n)
	return nil
}

// unlockAndWait queues a transfer, and sleeps until it is complete.
func (d *modelDrive) unlockAndWait(read bool, bytes int) {
	if d.timing == untimed {
		d.mu.Unlock()
		return
	}
	busy, took := &d.busy[0], time.Duration(bytes/modelWriteBytesPerNS)
	if read {
		if took = time.Duration(bytes / modelReadBytesPerNS); d.timing == fullDuplex {
			busy = &d.busy[1]
		}
	}
	took += max(0, time.Until(*busy))
	*busy = time.Now().Add(took)
	d.mu.Unlock()
	time.Sleep(took + modelLatency)
}

func (*modelDrive) Flush() error             { return nil }
func (*modelDrive) Discard(_, _ int64) error { return nil }
func (*modelDrive) Close() error             { return nil }

// change calls f with the drive locked.
func (d *modelDrive) change(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
}

// modelLog is a log on a modelDrive, and a workload that replaces random records. It must be used
// in a synctest bubble.
type modelLog struct {
	*Log
	t     *testing.T
	drive *modelDrive
	arena *iopath.Arena
	crcs  []byte

	workload sync.Mutex
	rng      *rand.Rand
	live     []uint32 // the arguments of modelKey
	next     uint32
}

// openModelLog opens a log whose cleaner does not run before startCleaner.
func openModelLog(t *testing.T, sizeBytes int64, full float64) *modelLog {
	d := newModelDrive(sizeBytes, full)
	m := &modelLog{
		Log: newLog(d, d.sb, LogOptions{IdleAfter: -1}), t: t, drive: d, arena: newSimRig(t).arena,
		crcs: make([]byte, modelShardBlocks*crcBytes), rng: rand.New(rand.NewPCG(1, 2)), next: uint32(d.filled * modelRecords),
	}
	if err := m.takeMemory(m.arena); err != nil {
		t.Fatal(err)
	}
	if err := m.recover(); err != nil {
		t.Fatal(err)
	}
	m.live = make([]uint32, 0, m.index.len())
	for seg := range d.filled {
		d.eachLive(seg, func(slot int) { m.live = append(m.live, uint32(seg*modelRecords+slot)) })
	}
	if len(m.live) != m.index.len() {
		t.Fatalf("the log found %d records of %d", m.index.len(), len(m.live))
	}
	m.ended.Go(m.maintain)
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
		checkLedger(t, m.Log)
	})
	return m
}

func (m *modelLog) startCleaner() { m.ended.Go(m.clean) }

func (m *modelLog) buffer() *iopath.Buf {
	buf, err := m.arena.Get(context.Background(), cfs.MaxShardSize)
	if err != nil {
		m.t.Fatal(err)
	}
	return buf
}

// swap returns the i-th live record to delete, or a random one for none, and a new one to put
// instead. The records are initially in the order of their keys.
func (m *modelLog) swap(i int) (old, fresh Key) {
	m.workload.Lock()
	defer m.workload.Unlock()
	if i == none {
		i = m.rng.IntN(len(m.live))
	}
	at := &m.live[i]
	old, *at = modelKey(*at), m.next
	m.next++
	return old, modelKey(*at)
}

func (m *modelLog) putShard(k Key, buf *iopath.Buf) {
	if err := m.Put(context.Background(), Record{Key: k, PG: 1, Epoch: 1, Len: cfs.MaxShardSize}, m.crcs, buf); err != nil {
		m.t.Error(err)
	}
}

// overwrite replaces records from several goroutines.
func (m *modelLog) overwrite(records, writers int) {
	var group sync.WaitGroup
	for range writers {
		buf := m.buffer()
		group.Go(func() {
			defer buf.Release()
			for range records / writers {
				old, fresh := m.swap(none)
				m.Delete([]Key{old})
				m.putShard(fresh, buf)
			}
		})
	}
	group.Wait()
}
