package nvme

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

// blankReads counts the reads of blocks that were not written through it.
type blankReads struct {
	Device
	afterRead func()

	mu           sync.Mutex
	written      map[int64]bool
	reads, blank int
}

func (d *blankReads) Write(ops []iopath.WriteOp) error {
	d.mu.Lock()
	for _, op := range ops {
		for at := 0; at < len(op.P); at += cfs.BlockSize {
			d.written[op.Off+int64(at)] = true
		}
	}
	d.mu.Unlock()
	return d.Device.Write(ops)
}

func (d *blankReads) Read(p []byte, off int64) error {
	if d.afterRead != nil {
		defer d.afterRead()
		d.mu.Lock()
		d.reads++
		if !d.written[off] || !d.written[off+int64(len(p))-cfs.BlockSize] {
			d.blank++
		}
		d.mu.Unlock()
	}
	return d.Device.Read(p, off)
}

func TestReadSpeedReadsWrittenBlocksOfNewDrive(t *testing.T) {
	r := newRig(t)
	dev := &blankReads{Device: r.device(32), written: map[int64]bool{}}
	l := r.log(dev, LogOptions{})
	r.mustPut(l, testKey(0), 8192)
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	dev.afterRead = cancel
	rate, empty, err := l.ReadSpeed(ctx)
	dev.afterRead = nil
	if err != nil || empty || rate == 0 || dev.reads == 0 || dev.blank > 0 {
		t.Errorf("rate %d, empty %t, %d of %d reads were of unwritten blocks: %v", rate, empty, dev.blank, dev.reads, err)
	}
	l.mu.Lock()
	if listed, free := l.space.free.len(), l.ledger.states[segFree]; listed != free {
		t.Errorf("%d of %d free segments are listed", listed, free)
	}
	l.mu.Unlock()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l = r.log(dev, LogOptions{})
	r.mustCheck(l, testKey(0), 8192)
	if s := l.Stats(); s.Records != 1 || s.BadSegments > 0 || s.CRCFailures > 0 {
		t.Errorf("after a restart: %+v", s)
	}
}

func TestPutWaitsForBorrowedSegments(t *testing.T) {
	const size = 200 << 10
	r := newRig(t)
	fill := func(l *Log) (n int) {
		for r.put(l, testKey(n), size) == nil {
			n++
		}
		return n
	}
	want := fill(r.log(r.device(32), LogOptions{}))
	l := r.log(r.device(32), LogOptions{})
	sample, err := l.beginReadSpeed()
	if err != nil || len(sample.borrowed) == 0 {
		l.endReadSpeed(nil)
		t.Fatalf("borrowed %v: %v", sample.borrowed, err)
	}
	done := make(chan struct{})
	defer close(done)
	go func() {
		defer l.endReadSpeed(sample.borrowed)
		for waits := false; !waits; {
			select {
			case <-done:
				return
			case <-time.After(time.Millisecond):
			}
			l.mu.Lock()
			waits = l.space.streams[putStream].wanted && l.space.spare() <= cleanerFloor && !l.space.preparing
			l.mu.Unlock()
		}
	}()
	if got := fill(l); got != want {
		t.Errorf("%d records fit, want %d", got, want)
	}
}
