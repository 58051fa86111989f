package client

import (
	"context"
	"maps"
	"slices"
)

const (
	// maxPendingRanges bounds the ranges of one ReadRanges that have begun and wait.
	maxPendingRanges = 1024
	// maxBlockingRanges bounds the goroutines for its ranges that a batch cannot read.
	maxBlockingRanges = 32
)

// Range is one read of ReadRanges, which sets N and Err as File.Read returns them.
type Range struct {
	File *File
	Off  uint64
	Buf  []byte
	N    int
	Err  error
}

// ReadRanges reads all ranges concurrently. Small ones share their requests to the servers. The
// files must belong to c, and the buffers must not overlap.
func (c *Client) ReadRanges(ctx context.Context, ranges []Range) {
	l := &rangeLoop{
		ctx: ctx, ranges: ranges, held: map[uint32]rangeRead{},
		tokens: make(chan uint32), closed: make(chan struct{}), finished: make(chan struct{}, maxBlockingRanges),
	}
	defer close(l.closed)
	l.run(ReadBatch{c.stripes.NewBatch(l)})
}

// rangeLoop is the event loop of one ReadRanges.
type rangeLoop struct {
	ctx    context.Context
	ranges []Range // those that have not begun
	tokens chan uint32
	closed chan struct{}

	held    map[uint32]rangeRead // by the batch
	lastTag uint32

	queued   []rangeRead // waiting for a goroutine
	running  int
	finished chan struct{}
}

// rangeRead is a Range that has begun.
type rangeRead struct {
	*Range
	read *PendingRead
}

func (l *rangeLoop) run(batch ReadBatch) {
	defer batch.Close()
	for canceled := l.ctx.Done(); ; {
		l.begin(batch)
		for ; len(l.queued) > 0 && l.running < maxBlockingRanges; l.queued = l.queued[1:] {
			l.running++
			go func(r rangeRead) {
				r.N, r.Err = r.read.Finish(l.ctx)
				l.finished <- struct{}{}
			}(l.queued[0])
		}
		if len(l.held)+l.running == 0 {
			return
		}
		batch.Send()
		select {
		case token := <-l.tokens:
			batch.Handle(token)
		case <-l.finished:
			l.running--
		case <-canceled:
			canceled = nil
			l.abandon()
		}
	}
}

// begin begins as many ranges as may wait.
func (l *rangeLoop) begin(batch ReadBatch) {
	for ; len(l.ranges) > 0 && len(l.held)+len(l.queued) < maxPendingRanges; l.ranges = l.ranges[1:] {
		r := rangeRead{&l.ranges[0], new(PendingRead)}
		if r.File.BeginRead(l.ctx, r.read, r.Buf, r.Off); r.read.Batchable() && l.ctx.Err() == nil {
			l.lastTag++
			l.held[l.lastTag] = r
			batch.Add(r.read, l.lastTag)
		} else {
			l.finish(r)
		}
	}
}

// abandon takes all reads back from the batch.
func (l *rangeLoop) abandon() {
	for _, tag := range slices.Sorted(maps.Keys(l.held)) {
		l.held[tag].read.request.Abandon()
		l.Done(tag)
	}
}

func (l *rangeLoop) finish(r rangeRead) {
	if r.read.Ready() {
		r.N, r.Err = r.read.Finish(l.ctx)
	} else {
		l.queued = append(l.queued, r)
	}
}

// Done implements stripeio.Loop.
func (l *rangeLoop) Done(tag uint32) {
	l.finish(l.held[tag])
	delete(l.held, tag)
}

// Wake implements stripeio.Loop.
func (l *rangeLoop) Wake(token uint32) {
	select {
	case l.tokens <- token:
	case <-l.closed:
	}
}
