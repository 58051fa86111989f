package stripeio

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/wire"
)

const (
	// maxVectors bounds a Batch's vectors to one server that are in flight and not late.
	maxVectors = 4
	// timerToken is the token of a Batch's timer. Other tokens are indexes of vectors, plus one.
	timerToken = 0
)

// Loop is the event loop that runs a Batch. It calls the Batch's methods from one goroutine.
type Loop interface {
	// Wake makes the loop call Batch.Handle with a token. Any goroutine may call it.
	Wake(token uint32)
	// Done returns a Request to its owner, who uses Client.Read unless the Request is filled.
	Done(tag uint32)
}

// SocketLoop is a Loop that can wait for sockets, which saves a goroutine for each vector.
type SocketLoop interface {
	Loop
	// Watch makes the loop call Batch.Handle with a token once, when the socket is readable.
	Watch(socket int, token uint32)
}

// Batch fetches the parts of Requests with vectored gets. None of its methods blocks.
//
// While a server has a vector in flight, further parts for it wait until they fill a vector, or
// until that one is answered or late. So batches grow with the load, and no timer delays a read.
type Batch struct {
	c      *Client
	loop   Loop
	ctx    context.Context
	cancel context.CancelFunc

	servers map[string]*batchServer
	waiting []*batchServer // those with queued parts
	vectors []*vector      // in flight; nil for a free token
	timer   *time.Timer
	timerAt time.Time // zero if the timer has fired
}

// batchServer is a Batch's state for one server.
type batchServer struct {
	addr     string
	queue    []*batchPart
	bytes    int // of queue
	inFlight int // vectors that are not late
}

// NewBatch returns a Batch, which the caller closes.
func (c *Client) NewBatch(loop Loop) *Batch {
	b := &Batch{c: c, loop: loop, servers: map[string]*batchServer{}}
	b.ctx, b.cancel = context.WithCancel(wire.WithStallTimeout(c.ctx, fetchTimeout))
	return b
}

// Add queues a planned Request that is not filled. The loop's Done gets its tag.
func (b *Batch) Add(q *Request, tag uint32) {
	q.tag = tag
	for i := range q.parts {
		p := &q.parts[i]
		s := b.servers[p.addr]
		if s == nil {
			s = &batchServer{addr: p.addr}
			b.servers[p.addr] = s
		}
		if len(s.queue) == 0 {
			b.waiting = append(b.waiting, s)
		}
		s.queue, s.bytes = append(s.queue, p), s.bytes+int(p.r.Len)
	}
}

// Send sends the queued parts that need not wait. The loop calls it before it waits for events.
func (b *Batch) Send() {
	b.waiting = slices.DeleteFunc(b.waiting, func(s *batchServer) bool {
		for s.maySend() {
			b.sendVector(s)
		}
		return len(s.queue) == 0
	})
}

func (s *batchServer) maySend() bool {
	full := len(s.queue) >= wire.MaxVectorRanges || s.bytes >= wire.MaxVectorBytes
	return len(s.queue) > 0 && s.inFlight == 0 || full && s.inFlight < maxVectors
}

// sendVector sends the oldest parts in a server's queue.
func (b *Batch) sendVector(s *batchServer) {
	v, ok := b.c.vectors.Get().(*vector)
	if !ok {
		v = new(vector)
	}
	taken := 0
	for ; taken < len(s.queue) && v.fits(s.queue[taken]); taken++ {
		p := s.queue[taken]
		if s.bytes -= int(p.r.Len); !p.request.ended {
			v.add(p)
		}
	}
	if s.queue = slices.Delete(s.queue, 0, taken); len(v.parts) == 0 {
		b.c.vectors.Put(v)
		return
	}
	v.server = s
	s.inFlight++
	v.prepare(b.ctx, b.c.cfg.Pool)
	delay := fetchTimeout
	if !b.c.cfg.NoHedge {
		delay = min(delay, time.Duration(b.c.hedging.vectors.delayNS.Load()))
	}
	b.schedule(v, v.start.Add(delay))
	b.start(v)
}

// start gives a vector a token and starts its call.
func (b *Batch) start(v *vector) {
	slot := slices.Index(b.vectors, nil)
	if slot < 0 {
		slot, b.vectors = len(b.vectors), append(b.vectors, nil)
	}
	b.vectors[slot] = v
	token := uint32(slot + 1)
	if loop, ok := b.loop.(SocketLoop); ok {
		if v.call.Start(v); v.call.Socket() >= 0 {
			loop.Watch(v.call.Socket(), token)
			return
		}
	}
	go func() {
		v.n, v.err = b.c.cfg.Pool.Call(v, v.call.Addr, v.call.Op, &v.req, nil, &v.reply, v.buf)
		b.loop.Wake(token)
	}()
}

// schedule makes expire look at a vector at the given time.
func (b *Batch) schedule(v *vector, at time.Time) {
	if v.due = at; !b.timerAt.IsZero() && !at.Before(b.timerAt) {
		return
	}
	if b.timerAt = at; b.timer == nil {
		b.timer = time.AfterFunc(time.Until(at), func() { b.loop.Wake(timerToken) })
	} else {
		b.timer.Reset(time.Until(at))
	}
}

// Handle handles the event of a token that the Batch has given to its loop.
func (b *Batch) Handle(token uint32) {
	if token == timerToken {
		b.expire()
		return
	}
	v := b.vectors[token-1]
	if socket := v.call.Socket(); socket >= 0 {
		var done bool
		if v.n, done, v.err = v.call.Receive(); !done {
			v.progress = time.Now()
			b.loop.(SocketLoop).Watch(socket, token)
			return
		}
	}
	if b.vectors[token-1] = nil; !v.late {
		v.server.inFlight--
	}
	b.deliver(v)
	v.reset()
	b.c.vectors.Put(v)
}

// deliver fills the parts that an ended vector has fetched, and fails the others.
func (b *Batch) deliver(v *vector) {
	c, now := b.c, time.Now()
	served, old := v.served()
	if old && len(v.parts) > 1 {
		c.oldServers.add(v.parts[0].device.Node())
	}
	if served != 0 {
		b.sample(v, now)
	}
	data, crcs, useful := v.buf, v.reply.Crcs, 0
	for i, p := range v.parts {
		if served&(1<<i) == 0 {
			b.endPart(v, p, now, false)
			continue
		}
		n := int(p.r.Len)
		switch {
		case p.request.ended:
		case p.fill(data[:n], crcs[:crcBytesFor(n)]):
			useful += n
			c.stats.ShardsFetched.Add(1)
			c.stats.BytesFetched.Add(uint64(n))
			b.endPart(v, p, now, true)
		default:
			c.stats.CRCFailures.Add(1)
			b.endPart(v, p, now, false)
		}
		data, crcs = data[n:], crcs[crcBytesFor(n):]
	}
	c.hedging.earn(useful, now.Sub(v.start))
}

// sample records a vector's latency, unless one of its devices has since lost against a hedge. A
// slow device must not raise the delay that detects it.
func (b *Batch) sample(v *vector, now time.Time) {
	if !v.late || !slices.ContainsFunc(v.parts, func(p *batchPart) bool { return b.c.slow.losses(p.device) > 0 }) {
		b.c.hedging.vectors.add(now.Sub(v.start))
	}
}

// endPart ends a part's Request if the part is its last, or has not been filled.
func (b *Batch) endPart(v *vector, p *batchPart, now time.Time, filled bool) {
	q := p.request
	if q.ended {
		return
	}
	q.trace.Asked(v.call.Op.String(), uint16(p.device.Node()), v.traceID, v.start, now)
	if filled {
		q.missing--
	}
	if q.ended = !filled || q.Filled(); q.ended {
		b.loop.Done(q.tag)
	}
}

// expire times out overdue vectored reads. Read then retries each part separately, so that only
// parts on a slow device wait or are hedged. The retries count against the hedge budget.
func (b *Batch) expire() {
	now := time.Now()
	b.timerAt = time.Time{}
	for _, v := range b.vectors {
		if v == nil {
			continue
		}
		if now.Before(v.due) {
			b.schedule(v, v.due)
			continue
		}
		if !v.late {
			v.late = true
			v.server.inFlight--
		}
		if v.call.Socket() >= 0 && now.Sub(v.progress) >= fetchTimeout {
			v.call.Abort()
		}
		wait, wanted := fetchTimeout/4, v.wantedBytes()
		if wanted > 0 && (b.c.cfg.NoHedge || !b.c.hedging.budget.spend(wanted)) {
			wait = min(wait, max(budgetPoll, now.Sub(v.start)))
		} else {
			for _, p := range v.parts {
				b.endPart(v, p, now, false)
			}
		}
		b.schedule(v, now.Add(wait))
	}
}

// wantedBytes returns the size of the parts whose Requests have not ended.
func (v *vector) wantedBytes() (n int) {
	for _, p := range v.parts {
		if !p.request.ended {
			n += int(p.r.Len)
		}
	}
	return n
}

// Close cancels the vectors in flight. It does not call Done for their Requests, and nothing writes
// to their buffers afterwards.
func (b *Batch) Close() {
	if b.cancel(); b.timer != nil {
		b.timer.Stop()
	}
	for _, v := range b.vectors {
		if v == nil {
			continue
		}
		if v.late { // Otherwise the delay of short-lived Batches could never grow.
			b.sample(v, time.Now())
		}
		if v.call.Socket() >= 0 {
			v.call.Abort()
			_, _, _ = v.call.Receive() // It releases the connection.
		}
	}
}
