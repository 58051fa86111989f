package fuse

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const (
	// maxStrays bounds the requests that are served at a time of those that come by /dev/fuse though there are queues.
	maxStrays = 64
	// interruptTries is how often an INTERRUPT is tried that overtakes its request, at pauses that double.
	interruptTries = 10
)

// uring carries requests by FUSE over io_uring (Documentation/filesystems/fuse/fuse-io-uring.rst of the kernel): for each CPU that there
// may be, a queue with a thread of its own, which that CPU's processes ask. INIT, FORGET and INTERRUPT
// come by /dev/fuse all the same, as does everything should the kernel give the queues up.
type uring struct {
	cfg Config
	log *slog.Logger
	fs  *fileSystem
	fd  int // /dev/fuse; -1: nothing is mounted

	depth        int
	payloadBytes int                    // of an entry
	all          *gofuse.ProtocolServer // answers any request

	queues   []*uringQueue
	made     chan error    // from each queue: its ring is made, and later: its entries are registered
	mounted  chan struct{} // closed when fd is there
	started  chan struct{} // closed when the kernel has accepted or rejected all first entries
	startErr error         // set before started is closed
	loops    sync.WaitGroup
	working  sync.WaitGroup // requests in goroutines
	strays   chan struct{}  // a place for each
	stirred  atomic.Uint64  // twice the number of requests of our own

	mu     sync.Mutex
	flying map[uint64]struct{} // requests in goroutines, by their unique number
}

func (u *uring) start(fs *fileSystem, mount func() (int, error)) error {
	n, err := possibleCPUs()
	if err != nil {
		return fmt.Errorf("%w: %w", errNoURing, err)
	}
	n = cmp.Or(fs.cpus, n)
	if u.depth, err = queueDepth(n, u.cfg.RequestBytes, u.cfg.Transport == TransportURing); err != nil {
		return err
	}
	u.fs, u.fd, fs.losesSignals = fs, -1, true
	opts := mountOptions(u.cfg)
	opts.ExtraCapabilities |= gofuse.CAP_OVER_IO_URING | capSyncFS
	u.all = gofuse.NewProtocolServer(fs, opts)
	u.made, u.mounted = make(chan error, n*firstServers), make(chan struct{})
	u.started, u.payloadBytes = make(chan struct{}), cmp.Or(fs.payloadBytes, payloadBytes(os.Getpagesize()))
	u.strays, u.flying = make(chan struct{}, maxStrays), map[uint64]struct{}{}
	for id := range n {
		q := &uringQueue{u: u, id: id}
		if q.payloads, err = newPayloadArena(u.depth, u.payloadBytes); err != nil {
			u.free()
			return fmt.Errorf("%w: %w", errNoURing, err)
		}
		u.queues = append(u.queues, q)
	}
	for _, q := range u.queues {
		for range firstServers {
			q.add(true)
		}
	}
	var settings *gofuse.InitIn
	if err = u.await(); err == nil {
		u.fd, err = mount()
		if err == nil {
			settings, err = u.init()
		}
	}
	if err != nil && u.fd >= 0 {
		unix.Close(u.fd)
		u.fd = -1
	}
	close(u.mounted)
	if err != nil {
		u.loops.Wait()
		u.free()
		return err
	}
	return u.finishStart(settings)
}

// finishStart lets the threads serve if the kernel has accepted all their entries. Otherwise it
// stops them and closes the connection, on which no request has been served.
func (u *uring) finishStart(settings *gofuse.InitIn) error {
	if u.startErr = u.await(); u.startErr == nil {
		u.fs.learn(settings)
		close(u.started)
		return nil
	}
	close(u.started)
	// The entries stay mapped, because the kernel releases those of a closed ring asynchronously.
	u.loops.Wait()
	unix.Close(u.fd)
	return u.startErr
}

// await waits for a word of each queue.
func (u *uring) await() error {
	var err error
	for range cap(u.made) {
		err = cmp.Or(err, <-u.made)
	}
	if err != nil {
		err = fmt.Errorf("%w: %w", errNoURing, err)
	}
	return err
}

// init answers INIT, the first request.
func (u *uring) init() (*gofuse.InitIn, error) {
	in, settings, err := readInit(u.fd)
	if err != nil {
		return nil, err
	}
	if settings.Flags64()&gofuse.CAP_OVER_IO_URING == 0 {
		return nil, fmt.Errorf("%w: the kernel does not support it", errNoURing)
	}
	reply, err := negotiate(u.all, in)
	if err != nil {
		return nil, err
	}
	_, err = unix.Write(u.fd, reply)
	return settings, os.NewSyscallError("reply to INIT", err)
}

// serve answers what comes by /dev/fuse until the mount is gone; the queues serve themselves, and end by themselves.
func (u *uring) serve() {
	u.read()
	u.interruptAll() // nobody waits for them any more
	u.loops.Wait()
	u.working.Wait()
	u.free()
	if err := unix.Close(u.fd); err != nil {
		u.log.Warn("cannot close /dev/fuse", "err", err)
	}
	u.fs.OnUnmount()
}

// free unmaps the memory of the queues, whose threads must have ended.
func (u *uring) free() {
	for _, q := range u.queues {
		for _, s := range q.servers {
			s.free()
		}
		q.payloads.free()
	}
}

// read deals with what comes by /dev/fuse.
func (u *uring) read() {
	buf := make([]byte, requestBufferBytes)
	for {
		n, err := readRequest(u.fd, buf)
		if err != nil {
			if err != unix.ENODEV && err != unix.ECONNABORTED {
				u.log.Error("cannot read /dev/fuse", "err", err)
			}
			return
		}
		switch in := buf[:n]; binary.LittleEndian.Uint32(in[opcodeAt:]) {
		case opForget, opBatchForget:
			u.all.HandleRequest([][]byte{in}, nil)
		case opInterrupt:
			if n >= interruptBytes {
				u.interrupted(binary.LittleEndian.Uint64(in[inHeaderBytes:]))
			}
		default:
			u.strays <- struct{}{}
			u.working.Add(1)
			go u.stray(append([]byte(nil), in...))
		}
	}
}

// stray answers a request that has come by /dev/fuse: one from before the queues were there.
func (u *uring) stray(in []byte) {
	defer u.working.Done()
	defer func() { <-u.strays }()
	unique := binary.LittleEndian.Uint64(in[uniqueAt:])
	u.fly(unique)
	defer u.land(unique)
	out := make([]byte, requestBufferBytes)
	n := u.handle(unique, [][]byte{in}, out, nil)
	if _, err := unix.Write(u.fd, out[:n]); err != nil && err != unix.ENOENT && err != unix.ENODEV {
		u.log.Warn("cannot reply to a FUSE request", "err", err)
	}
}

// handle answers a request into head, and payload after it. An answer that go-fuse refuses to give is EIO.
func (u *uring) handle(unique uint64, in [][]byte, head, payload []byte) int {
	if binary.LittleEndian.Uint32(in[0][opcodeAt:]) == opcodeSyncFS {
		return u.fs.syncFS(in[0], head)
	}
	n, _ := u.all.HandleRequest(in, [][]byte{head, payload})
	if n < outHeaderBytes {
		n = putError(head, unique, unix.EIO)
	}
	return n
}

func (u *uring) fly(unique uint64) {
	u.mu.Lock()
	u.flying[unique] = struct{}{}
	u.mu.Unlock()
}

func (u *uring) land(unique uint64) {
	u.mu.Lock()
	delete(u.flying, unique)
	u.mu.Unlock()
}

// interrupted passes on an INTERRUPT. It may overtake its request, which comes by another way: it is tried again
// then, by us, as the kernel does not find the request where it looks for those of /dev/fuse.
func (u *uring) interrupted(unique uint64) {
	if interrupt(u.all, unique) {
		return
	}
	u.working.Go(func() {
		pause := time.Millisecond
		for range interruptTries {
			select {
			case <-time.After(pause):
			case <-u.fs.stop:
				return
			}
			if interrupt(u.all, unique) {
				return
			}
			pause *= 2
		}
	})
}

// interruptAll interrupts all that are served.
func (u *uring) interruptAll() {
	u.mu.Lock()
	all := slices.Collect(maps.Keys(u.flying))
	u.mu.Unlock()
	for _, q := range u.queues {
		q.mu.Lock()
		for _, s := range q.servers {
			if unique := s.serving.Load(); unique != 0 {
				all = append(all, unique)
			}
		}
		q.mu.Unlock()
	}
	for _, unique := range all {
		interrupt(u.all, unique)
	}
}
