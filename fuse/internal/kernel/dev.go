package kernel

import (
	"encoding/binary"
	"errors"
	"runtime"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const (
	// minReaders and maxReaders bound the number of idle workers, which follows GOMAXPROCS.
	minReaders = 2
	maxReaders = 16
	// smallRequestBytes is the largest request that is copied out of its read buffer, so that
	// the buffer is free while the request waits.
	smallRequestBytes = 512
	// workerBytes is the memory that a request counts for without a read buffer.
	workerBytes = 1024
	// readOffset makes the data of a WRITE start at a page boundary of the read buffer.
	readOffset = gofuseBlock - writeDataAt
	// workerPoll is how often a pause or an unmount checks the workers.
	workerPoll = time.Millisecond
)

type readBuffer [readOffset + requestBufferBytes]byte

// Dev is the /dev/fuse transport. Each worker reads a request, serves it and writes the reply. The
// last reader starts another worker before it serves. Unlike go-fuse's own server, Dev can stop
// reading without an unmount, and start on a connection whose INIT is past.
type Dev struct {
	cfg    Config
	fs     FileSystem
	conn   *Conn
	fd     int
	server *gofuse.ProtocolServer
	// initRequest and initReply are the connection's INIT.
	initRequest, initReply []byte

	maxIdle     int
	readBuffers sync.Pool // *readBuffer
	replies     replyPool
	reads       devReads
	backlog     backlog
	ended       chan struct{} // closed if the connection has ended or was handed over

	mu          sync.Mutex
	workers     map[*devWorker]struct{}
	readers     int      // workers that are about to read, or reading
	usedBytes   int      // of Config.RequestBytes
	deferLocks  bool     // lock requests go to deferred
	deferred    [][]byte // lock requests that have no reply yet
	stopped     bool     // workers exit instead of reading
	gone, moved bool     // the reason why ended is closed
}

// devWorker is a goroutine of Dev.
type devWorker struct {
	small [smallRequestBytes]byte
	buf   *readBuffer // holds the request unless that is small
	// smallRead is set if devReads.small counts the request, and concurrent if it counts others too.
	smallRead, concurrent bool

	// Guarded by Dev.mu.
	unique    uint64 // of the request being served, or 0
	opcode    uint32
	usedBytes int
	canceled  bool // a pause has interrupted the request
}

func newDev(cfg Config, fs FileSystem) *Dev {
	d := &Dev{
		cfg: cfg, fs: fs, server: newProtocolServer(fs, &cfg.Options),
		maxIdle: min(max(runtime.GOMAXPROCS(0), minReaders), maxReaders),
		workers: map[*devWorker]struct{}{}, ended: make(chan struct{}),
	}
	d.reads.d, d.reads.begun = d, map[uint64]*devRead{}
	d.reads.batcher, _ = fs.(ReadBatcher)
	return d
}

func (d *Dev) start(mount func() (int, error)) (err error) {
	if d.fd, err = mount(); err != nil {
		return err
	}
	if d.conn, d.initRequest, d.initReply, err = handshake(d.fd, d.server, &d.cfg, false); err != nil {
		return errors.Join(err, unix.Close(d.fd))
	}
	d.fs.Connect(d.conn) // No request is read before Serve.
	return nil
}

// Serve implements Transport. After Release it returns without calling OnUnmount.
func (d *Dev) Serve() {
	d.Unpause()
	<-d.ended
	for !d.interruptAll() {
		time.Sleep(workerPoll)
	}
	d.reads.close()
	closeDev(d.cfg.Logger, d.fd)
	if !d.moved {
		d.fs.OnUnmount()
	}
}

// interruptAll interrupts the running requests, and reports whether d is idle.
func (d *Dev) interruptAll() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for w := range d.workers {
		if w.unique != 0 {
			interrupt(d.server, w.unique)
		}
	}
	d.reads.interruptAll()
	return d.idleLocked()
}

// idleLocked reports whether no worker runs, and no batch holds a request.
func (d *Dev) idleLocked() bool { return len(d.workers) == 0 && d.reads.count() == 0 }

// spawnLocked starts a worker. If request is not nil, the worker serves it first.
func (d *Dev) spawnLocked(request []byte) {
	w := &devWorker{}
	if request == nil {
		d.startWorkerLocked(w, func() {})
		return
	}
	w.unique, w.opcode = uniqueOf(request), opcodeOf(request)
	d.startWorkerLocked(w, func() { d.handle(w, request) })
}

// startWorkerLocked starts a worker that calls first before it reads.
func (d *Dev) startWorkerLocked(w *devWorker, first func()) {
	d.workers[w] = struct{}{}
	go func() {
		first()
		for maxIdle := d.maxIdle; d.next(w, maxIdle); {
			maxIdle = d.maxIdle
			switch request := d.read(w); {
			case request == nil:
			case w.concurrent:
				maxIdle = d.handleConcurrentRead(w, request)
			default:
				d.handle(w, request)
			}
		}
	}()
}

// ensureReaders starts a worker if fewer than n are reading.
func (d *Dev) ensureReaders(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.readers < n {
		d.spawnLocked(nil)
	}
}

// next ends a worker's request, and reports whether the worker is to read another. If it is not,
// for example because more than maxIdle others are reading, the worker is removed.
func (d *Dev) next(w *devWorker, maxIdle int) bool {
	if w.buf != nil {
		d.readBuffers.Put(w.buf)
		w.buf = nil
	}
	const need = workerBytes + len(readBuffer{})
	d.mu.Lock()
	defer d.mu.Unlock()
	d.usedBytes -= w.usedBytes
	w.unique, w.opcode, w.canceled = 0, 0, false
	full := d.usedBytes > 0 && d.usedBytes+need > d.cfg.RequestBytes
	if d.stopped || d.gone || d.readers > maxIdle || full {
		delete(d.workers, w)
		return false
	}
	w.usedBytes = need
	d.usedBytes += need
	d.readers++
	return true
}

// read returns the next request, or nil if there is none to serve.
func (d *Dev) read(w *devWorker) []byte {
	buf, ok := d.readBuffers.Get().(*readBuffer)
	if !ok {
		buf = new(readBuffer)
	}
	n, err := d.backlog.read(d.fd, buf[readOffset:])
	request := buf[readOffset:][:n]
	if w.buf = buf; n <= smallRequestBytes {
		request, w.buf = append(w.small[:0], request...), nil
		d.readBuffers.Put(buf)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.readers--
	if err != nil {
		d.readFailedLocked(err)
		return nil
	}
	if w.buf == nil {
		d.usedBytes -= w.usedBytes - workerBytes
		w.usedBytes = workerBytes
	}
	opcode := opcodeOf(request)
	if d.deferLocks && isLockRequest(opcode) {
		d.deferred = append(d.deferred, append([]byte(nil), request...))
		return nil
	}
	w.unique, w.opcode = uniqueOf(request), opcode
	w.smallRead = d.reads.batcher != nil && isSmallRead(opcode, request[inHeaderBytes:])
	w.concurrent = w.smallRead && d.reads.small.Add(1) > 1
	// A FORGET has no reply and is quick, so the kernel could flood new workers with them.
	if d.readers == 0 && !w.concurrent && opcode != opForget && opcode != opBatchForget {
		d.spawnLocked(nil)
	}
	return request
}

func (d *Dev) readFailedLocked(err error) {
	if err == unix.EAGAIN || d.gone { // A pause makes the descriptor non-blocking.
		return
	}
	logReadError(d.cfg.Logger, err)
	d.gone = true
	close(d.ended)
}

// handleConcurrentRead gives a small READ to a batch, or else serves it. It returns the limit for
// next. Every idle reader costs a wake-up in each burst, so only one for each busy loop remains.
func (d *Dev) handleConcurrentRead(w *devWorker, request []byte) (maxIdle int) {
	r := d.reads.begin(request)
	if r != nil && r.read.Batchable() {
		if loop, index := d.reads.pickLoop(); loop != nil {
			if index > 0 {
				d.ensureReaders(index)
			}
			loop.add(r)
			return index
		}
	}
	d.ensureReaders(1) // The READ may block, and read has not started another worker.
	if r != nil {
		d.reads.finish(r)
	} else {
		d.handle(w, request)
	}
	return d.maxIdle
}

// handle serves a request and writes its reply.
func (d *Dev) handle(w *devWorker, request []byte) {
	if target, ok := interruptTarget(request); ok && d.reads.interrupt(target) {
		return // go-fuse would reply EAGAIN, and the kernel would repeat it until the READ ends.
	}
	buf := d.replies.get(replyDataBytes(request))
	defer d.replies.put(buf)
	reply := buf.bytes()
	n, status := 0, gofuse.EIO
	if mayHaveTakenEffect(request) {
		d.noteRefusal(request)
	} else {
		n, status = serve(d.server, [][]byte{request}, [][]byte{reply})
	}
	if w.smallRead {
		d.reads.small.Add(-1) // before the write, as in devReads.finish
	}
	switch {
	case !status.Ok():
		putError(reply, uniqueOf(request), unix.EIO)
	case n == 0: // FORGET and INTERRUPT have no reply.
		return
	case replyErrno(reply) == unix.EINTR && d.deferCanceled(w, request):
		return
	}
	writeReply(d.cfg.Logger, d.fd, opcodeOf(request), reply[:binary.LittleEndian.Uint32(reply)])
}
