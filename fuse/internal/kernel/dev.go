package kernel

import (
	"encoding/binary"
	"errors"
	"math/bits"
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
	// replyOffset makes the data of a READ's reply start at a cache line.
	replyOffset = 64 - outHeaderBytes
	// replyClasses is the number of reply buffer sizes: 4 KiB of data, doubling up to 2 MiB.
	replyClasses = 10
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

	maxIdle      int
	readBuffers  sync.Pool               // *readBuffer
	replyBuffers [replyClasses]sync.Pool // *[]byte
	ended        chan struct{}           // closed if the connection has ended or was handed over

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

	// Guarded by Dev.mu.
	unique    uint64 // of the request being served, or 0
	opcode    uint32
	usedBytes int
	canceled  bool // a pause has interrupted the request
}

func newDev(cfg Config, fs FileSystem) *Dev {
	return &Dev{
		cfg: cfg, fs: fs, server: newProtocolServer(fs, &cfg.Options),
		maxIdle: min(max(runtime.GOMAXPROCS(0), minReaders), maxReaders),
		workers: map[*devWorker]struct{}{}, ended: make(chan struct{}),
	}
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
	for d.interruptAll() > 0 {
		time.Sleep(workerPoll)
	}
	closeDev(d.cfg.Logger, d.fd)
	if !d.moved {
		d.fs.OnUnmount()
	}
}

// interruptAll interrupts the running requests, and returns the number of workers.
func (d *Dev) interruptAll() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	for w := range d.workers {
		if w.unique != 0 {
			interrupt(d.server, w.unique)
		}
	}
	return len(d.workers)
}

// spawnLocked starts a worker. If request is not nil, the worker serves it first.
func (d *Dev) spawnLocked(request []byte) {
	w := &devWorker{}
	d.workers[w] = struct{}{}
	if request != nil {
		w.unique, w.opcode = uniqueOf(request), opcodeOf(request)
	}
	go func() {
		if request != nil {
			d.handle(w, request)
		}
		for d.next(w) {
			if request := d.read(w); request != nil {
				d.handle(w, request)
			}
		}
	}()
}

// next ends a worker's request, and reports whether the worker is to read another. If it is not,
// the worker is removed.
func (d *Dev) next(w *devWorker) bool {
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
	if d.stopped || d.gone || d.readers > d.maxIdle || full {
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
	n, err := readRequest(d.fd, buf[readOffset:])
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
	// A FORGET has no reply and is quick, so the kernel could flood new workers with them.
	if d.readers == 0 && opcode != opForget && opcode != opBatchForget {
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

// handle serves a request and writes its reply.
func (d *Dev) handle(w *devWorker, request []byte) {
	class := min(bits.Len(uint(max(replyDataBytes(request), 1)-1)/gofuseBlock), replyClasses-1)
	buf, ok := d.replyBuffers[class].Get().(*[]byte)
	if !ok {
		buf = new(make([]byte, gofuseBlock<<class+gofuseBlock))
	}
	defer d.replyBuffers[class].Put(buf)
	reply := (*buf)[replyOffset:]
	n, status := 0, gofuse.EIO
	if !mayHaveTakenEffect(request) {
		n, status = serve(d.server, [][]byte{request}, [][]byte{reply})
	}
	switch {
	case !status.Ok():
		putError(reply, uniqueOf(request), unix.EIO)
	case n == 0: // FORGET and INTERRUPT have no reply.
		return
	case replyErrno(reply) == unix.EINTR && d.deferCanceled(w, request):
		return
	}
	writeReply(d.cfg.Logger, d.fd, request, reply[:binary.LittleEndian.Uint32(reply)])
}
