package link

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxCalls bounds the calls in flight in one direction of a lane: 256 of the replication
	// stream, and as many again for administration and for canceled calls. Further callers wait.
	maxCalls = 512
	// recordBytes is the size of a TLS record. Smaller frames share one.
	recordBytes = 16 << 10
)

// laneConn is the encrypted connection of a lane. See relay.Conn.
type laneConn interface {
	io.Reader
	Queue(p []byte) (int, error)
	Flush() error
}

// lane multiplexes the calls of both sites over one connection.
//
// The reader never blocks on anything but the connection, so a slow handler delays no other call.
// maxCalls bounds the queues instead: a call keeps its slot until its response has arrived, even
// if it was canceled.
type lane struct {
	ctx     context.Context
	fail    context.CancelCauseFunc // ends ctx, after which conn must fail
	conn    laneConn
	handler func(context.Context, []byte) ([]byte, error)
	slots   chan struct{}
	wake    chan struct{} // tells the writer about new messages
	workers sync.WaitGroup
	// received counts bytes as they arrive, not when their message is complete.
	received atomic.Int64

	mu      sync.Mutex
	lastID  uint64
	calls   map[uint64]chan envelope      // of this site
	serving map[uint64]context.CancelFunc // calls of the peer, until the writer takes the response
	small   []envelope                    // queued messages that fit into one frame
	large   []envelope                    // other queued messages, and cancellations of those
}

func newLane(ctx context.Context, fail context.CancelCauseFunc, conn laneConn, handler func(context.Context, []byte) ([]byte, error)) *lane {
	return &lane{
		ctx: ctx, fail: fail, conn: conn, handler: handler,
		slots: make(chan struct{}, maxCalls), wake: make(chan struct{}, 1),
		calls: map[uint64]chan envelope{}, serving: map[uint64]context.CancelFunc{},
	}
}

// run serves the lane until it fails, and waits for the handlers.
func (l *lane) run() {
	l.workers.Go(func() { l.fail(l.writeLoop()) })
	l.fail(l.readLoop())
	l.workers.Wait()
}

func (l *lane) call(ctx context.Context, request []byte) ([]byte, error) {
	if len(request) > MaxRequest {
		return nil, cfs.Errorf("", cfs.TooBig, "request of %d bytes exceeds the limit of %d", len(request), MaxRequest)
	}
	if err := ctx.Err(); err != nil {
		return nil, contextError(err)
	}
	select {
	case l.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, contextError(ctx.Err())
	case <-l.ctx.Done():
		return nil, errNotConnected(context.Cause(l.ctx))
	}
	reply := make(chan envelope, 1)
	l.mu.Lock()
	l.lastID++
	id := l.lastID
	l.calls[id] = reply
	l.mu.Unlock()
	large := len(request) > chunkBytes
	l.send(envelope{typ: frameRequest, id: id, data: bytes.Clone(request)}, large)
	select {
	case e := <-reply:
		if e.typ == frameError {
			return nil, decodeError(e.kind, e.data)
		}
		return e.data, nil
	case <-ctx.Done():
		l.send(envelope{typ: frameCancel, id: id}, large) // It must not overtake the request.
		return nil, contextError(ctx.Err())
	case <-l.ctx.Done():
		return nil, errNotConnected(context.Cause(l.ctx))
	}
}

func (l *lane) readLoop() error {
	frames := frameReader{r: l}
	for {
		e, err := frames.next()
		if err == nil {
			err = l.dispatch(e)
		}
		if err != nil {
			return err
		}
	}
}

// Read reads from the connection, and counts the bytes.
func (l *lane) Read(p []byte) (int, error) {
	n, err := l.conn.Read(p)
	l.received.Add(int64(n))
	return n, err
}

// dispatch acts on a received message without blocking.
func (l *lane) dispatch(e envelope) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch e.typ {
	case frameRequest:
		if l.serving[e.id] != nil {
			return errProtocol("call %d is already in flight", e.id)
		}
		if len(l.serving) == maxCalls {
			return errProtocol("more than %d calls in flight", maxCalls)
		}
		ctx, cancel := context.WithCancel(l.ctx)
		l.serving[e.id] = cancel
		l.workers.Go(func() {
			defer cancel()
			l.serve(ctx, e)
		})
	case frameCancel:
		if cancel := l.serving[e.id]; cancel != nil {
			cancel()
		}
	case frameResponse, frameError:
		reply := l.calls[e.id]
		if reply == nil {
			return errProtocol("response to unknown call %d", e.id)
		}
		delete(l.calls, e.id)
		<-l.slots
		reply <- e
	}
	return nil
}

// serve runs the handler and queues its response.
func (l *lane) serve(ctx context.Context, request envelope) {
	data, err := l.handler(ctx, request.data)
	switch {
	case l.ctx.Err() != nil:
		return // The caller must see a lost connection, not the handler's cancellation.
	case err == nil && len(data) > MaxResponse:
		err = cfs.Errorf("", cfs.TooBig, "response of %d bytes exceeds the limit of %d", len(data), MaxResponse)
	}
	e := envelope{typ: frameResponse, id: request.id, data: data}
	if err != nil {
		e.typ = frameError
		e.kind, e.data = encodeError(err)
	}
	l.send(e, len(e.data) > chunkBytes)
}

// send queues a message for the writer.
func (l *lane) send(e envelope, large bool) {
	l.mu.Lock()
	if large {
		l.large = append(l.large, e)
	} else {
		l.small = append(l.small, e)
	}
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// take appends all queued small messages to batch. If withLarge is set, it also returns the oldest
// large message, or the zero envelope.
func (l *lane) take(batch []envelope, withLarge bool) (_ []envelope, large envelope) {
	l.mu.Lock()
	defer l.mu.Unlock()
	release := func(e envelope) {
		if e.typ == frameResponse || e.typ == frameError {
			delete(l.serving, e.id)
		}
	}
	for _, e := range l.small {
		release(e)
	}
	batch = append(batch, l.small...)
	l.small = slices.Delete(l.small, 0, len(l.small))
	if withLarge && len(l.large) > 0 {
		large = l.large[0]
		l.large = slices.Delete(l.large, 0, 1)
		release(large)
	}
	return batch, large
}

// writeLoop sends one large message at a time, and the small ones between its chunks. It flushes
// as soon as the queues are empty.
func (l *lane) writeLoop() error {
	w := bufio.NewWriterSize(writerFunc(l.conn.Queue), recordBytes)
	heartbeat := time.NewTicker(heartbeatInterval)
	defer heartbeat.Stop()
	var batch []envelope
	var large envelope // in progress, unless zero
	var sent int       // bytes of large
	for l.ctx.Err() == nil {
		var next envelope
		if batch, next = l.take(batch, large.typ == 0); next.typ != 0 {
			large, sent = next, 0
		}
		if len(batch) == 0 && large.typ == 0 {
			if err := w.Flush(); err != nil {
				return err
			}
			if err := l.conn.Flush(); err != nil {
				return err
			}
			select {
			case <-l.wake:
			case <-heartbeat.C:
				batch = append(batch, envelope{typ: framePing})
			case <-l.ctx.Done():
			}
			continue
		}
		for i := range batch {
			l.writeFrame(w, &batch[i], 0)
		}
		batch = slices.Delete(batch, 0, len(batch))
		if large.typ != 0 {
			if sent = l.writeFrame(w, &large, sent); sent == len(large.data) {
				large = envelope{}
			}
		}
	}
	return l.ctx.Err()
}

// writeFrame writes the frame of e that begins at offset, and returns the next offset. w keeps any
// error until it is flushed.
func (l *lane) writeFrame(w *bufio.Writer, e *envelope, offset int) int {
	header, end := e.header(offset), min(offset+chunkBytes, len(e.data))
	w.Write(append(w.AvailableBuffer(), header[:]...))
	w.Write(e.data[offset:end])
	return end
}

// writerFunc adapts a function to io.Writer.
type writerFunc func([]byte) (int, error)

// Write calls f.
func (f writerFunc) Write(p []byte) (int, error) { return f(p) }
