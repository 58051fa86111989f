package kernel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/iopath"
)

// Commands and layouts of linux/fuse.h.
const (
	cmdRegister       = 1 // FUSE_IO_URING_CMD_REGISTER
	cmdCommitAndFetch = 2 // FUSE_IO_URING_CMD_COMMIT_AND_FETCH

	// struct fuse_uring_req_header starts with the header of the request or reply. Then follow:
	opHeaderAt    = 128
	opHeaderBytes = 128
	commitAt      = 264 // fuse_uring_ent_in_out.commit_id
	payloadSizeAt = 272 // fuse_uring_ent_in_out.payload_sz
	headBytes     = 288
)

const (
	// initialThreads is the number of threads that a queue starts with.
	initialThreads = 3
	// ringEntries bounds the commands that a thread submits with one system call.
	ringEntries = 16
	// keptBytes is how much payload memory an additional entry keeps while it is idle.
	keptBytes = 64 << 10
	// firstKick is the first unique number that kick uses. The kernel counts its own from 0.
	firstKick = 1 << 62
	// maxKickFiles bounds the open files that kickWithOpenFile tries.
	maxKickFiles = 64
	// returnedTag is posted to a thread when the batchLoop returns its entry.
	returnedTag = 1 << 31
	// hugePageBytes is the size of a transparent huge page on a machine with 4 KiB pages.
	hugePageBytes = 2 << 20
)

// uringQueue serves the requests of one CPU. The kernel puts each request into the entry that
// became free last, so a busy thread gets no second request, and may block.
type uringQueue struct {
	u        *uring
	id       int
	busy     atomic.Int32 // threads and overflow entries that have a request
	size     atomic.Int32 // len(threads) plus overflow.wanted
	payloads []byte       // the first payload buffer of each thread

	smallReads atomic.Int32 // READs of up to maxBatchedRead bytes in progress
	batch      batchLoop
	overflow   overflow

	mu      sync.Mutex
	threads []*uringThread
}

// uringThread is a thread of a queue. Other threads may only read serving.
type uringThread struct {
	q       *uringQueue
	index   int  // in q.threads
	initial bool // Start waits for it
	loop    *iopath.Loop
	entries []*uringEntry
	live    int           // entries that the kernel has not canceled
	async   int           // live entries whose requests run in goroutines
	serving atomic.Uint64 // the unique number of the thread's own request, or 0
}

// uringEntry holds a request, and then its reply.
type uringEntry struct {
	thread        *uringThread // nil for an overflow entry
	tag           uint32
	mem           []byte
	head, payload []byte // in mem, except that a thread's first payload is in uringQueue.payloads
	vec           [2]unix.Iovec

	// These describe the current request.
	in             [3][]byte
	op             uint32
	unique, commit uint64
	payloadBytes   int   // of the request
	replyBytes     int   // with the header
	busy           bool  // a goroutine serves it, and uringQueue.busy counts it
	read           Read  // set from ReadBatcher.BeginRead until its Finish
	result         int32 // of the last command, if the batchLoop has received it
}

// mapAnonymous maps n bytes, which take no memory until they are used.
func mapAnonymous(n int) ([]byte, error) {
	mem, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_NORESERVE)
	if err == nil {
		// If huge pages are always on, a 4 KiB reply would otherwise take 2 MiB.
		_ = unix.Madvise(mem, unix.MADV_NOHUGEPAGE) // It fails if the kernel has none.
	}
	return mem, os.NewSyscallError("mmap", err)
}

// mapPayloads maps the payload buffers of a queue's threads. Those of the reserved threads share
// huge pages, which make the kernel's page-by-page copy cheaper.
func mapPayloads(depth, payloadBytes int) ([]byte, error) {
	// The kernel aligns a mapping to huge pages only if its size is a multiple of them.
	mem, err := mapAnonymous(roundUp(depth*payloadBytes, hugePageBytes))
	if err == nil && os.Getpagesize() == 4<<10 { // Other huge pages take 32 MiB or more.
		huge := min(depth*payloadBytes, roundUp(reservedThreads*payloadBytes, hugePageBytes))
		_ = unix.Madvise(mem[:huge], unix.MADV_HUGEPAGE) // only a hint
	}
	return mem, err
}

// grow adds an entry, unless the queue is at its depth. The entry gets its own thread if the
// mount's budget allows that.
func (q *uringQueue) grow(initial bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if int(q.size.Load()) >= q.u.depth {
		return
	}
	q.size.Add(1)
	if !q.u.budget.take(len(q.threads)) {
		q.overflow.wanted.Add(1)
		q.batch.post(growTag)
		return
	}
	t := &uringThread{q: q, index: len(q.threads), initial: initial}
	q.threads = append(q.threads, t)
	q.u.threads.Go(t.run)
}

func (t *uringThread) run() {
	log := t.q.u.cfg.Logger
	err := iopath.RunLoop(iopath.LoopConfig{Entries: ringEntries, CPU: t.q.id, Logger: log}, t.begin)
	switch {
	case t.initial && t.loop == nil:
		t.q.u.ready <- err
	case err != nil && !errors.Is(err, ErrNoURing):
		log.Error("a FUSE io_uring thread exited", "queue", t.q.id, "err", err)
	}
}

// begin waits for the mount and registers an entry.
func (t *uringThread) begin(l *iopath.Loop) (iopath.LoopHandler, error) {
	u := t.q.u
	if t.loop = l; t.initial {
		u.ready <- nil
	}
	<-u.mounted
	if u.fd < 0 {
		return nil, ErrNoURing
	}
	err := l.SetFile(u.fd)
	if err == nil {
		err = t.register()
	}
	l.Flush()
	if !t.initial {
		if err == nil {
			u.kickWithOpenFile()
		}
		return t, err
	}
	if rejected := l.Rejected(); rejected != nil {
		err = fmt.Errorf("the kernel rejected an entry of queue %d: %w", t.q.id, rejected)
	}
	u.ready <- err
	<-u.started
	return t, u.startErr
}

// kick makes the calling CPU's queue use a new entry. The kernel gives a new entry only to a new
// request, and a queued request only to an entry that returns a reply. So kick causes a request,
// which must name a regular file.
func (u *uring) kick(node uint64) error { return u.conn.retrieve(firstKick+u.kicks.Add(2), node) }

// kickWithOpenFile is kick for a new thread, which has no request to take a file from. The kernel
// does not know a file that is just being created or released, so it tries several. If no file is
// open, a queued request waits for the next request or reply.
func (u *uring) kickWithOpenFile() {
	for _, ino := range u.fs.OpenInodes(maxKickFiles) {
		if u.kick(u.conn.nodeID(ino)) == nil {
			return
		}
	}
}

// kickForLock is kick for an entry that replaces one with a lock request for the node.
func (q *uringQueue) kickForLock(node uint64) {
	if err := q.u.kick(node); err != nil {
		q.u.cfg.Logger.Warn("cannot wake a FUSE queue: pending requests may be delayed", "queue", q.id, "err", err)
	}
}

// newEntry maps an entry. If payload is nil, it also maps a payload buffer of payloadBytes.
func newEntry(tag uint32, payload []byte, payloadBytes int) (*uringEntry, error) {
	payloadAt := os.Getpagesize()
	mem, err := mapAnonymous(payloadAt + payloadBytes - len(payload))
	if err != nil {
		return nil, err
	}
	if payload == nil {
		payload = mem[payloadAt:]
	}
	e := &uringEntry{tag: tag, mem: mem, head: mem[:headBytes], payload: payload}
	for i, part := range [][]byte{e.head, e.payload} {
		e.vec[i].Base = &part[0]
		e.vec[i].SetLen(len(part))
	}
	return e, nil
}

// register adds an entry and submits it to the kernel.
func (t *uringThread) register() error {
	var payload []byte
	size := t.q.u.payloadBytes
	if len(t.entries) == 0 {
		payload = t.q.payloads[t.index*size:][:size:size]
	}
	e, err := newEntry(uint32(len(t.entries)), payload, size)
	if err != nil {
		return err
	}
	e.thread, t.entries = t, append(t.entries, e)
	t.live++
	t.q.register(t.loop, e)
	return nil
}

// register submits a new entry to the kernel.
func (q *uringQueue) register(ring *iopath.Loop, e *uringEntry) {
	q.submit(ring, &iopath.FileCommand{Tag: e.tag, Op: cmdRegister, Vec: e.vec[:]}, 0)
}

// submit fills in struct fuse_uring_cmd_req and submits c.
func (q *uringQueue) submit(ring *iopath.Loop, c *iopath.FileCommand, commit uint64) {
	binary.LittleEndian.PutUint64(c.Own[8:], commit)
	binary.LittleEndian.PutUint16(c.Own[16:], uint16(q.id))
	ring.Submit(c)
}

// Answered implements iopath.LoopHandler. The entry has a request, or the kernel has canceled it.
func (t *uringThread) Answered(tag uint32, res int32) {
	q, e := t.q, t.entries[tag]
	switch {
	case res != 0:
		t.entryCanceled(unix.Errno(-res))
	case e.answerInternally():
		t.reply(e)
	case e.op == opSetLkw || t.live-t.async > 1:
		t.serveAsync(e)
	case e.op == opSetLk && int(q.busy.Load()) >= q.u.depth/2:
		t.serveAsync(e) // It may wait for the WRITEs of mapped pages, which need a free entry.
	case t.async > 0: // It may wait for the reply in another entry, which only this thread can send.
		q.markBusy()
		e.busy = true
		t.startWorker(e)
	default:
		q.markBusy()
		t.loop.SetRoaming(e.isLargeReadAhead())
		if e.isSmallRead() {
			t.serveSmallRead(e)
			return
		}
		t.serve(e)
	}
}

// serve answers the request of the thread's only entry, which markBusy has counted.
func (t *uringThread) serve(e *uringEntry) {
	if u := t.q.u; e.read != nil {
		u.finishRead(e)
	} else {
		t.serving.Store(e.unique)
		e.replyBytes = u.handle(e.in[:], e.head[:outHeaderBytes], e.payload)
		t.serving.Store(0)
	}
	t.q.busy.Add(-1)
	t.reply(e)
}

// serveSmallRead lends the entry to the batchLoop if the queue has other small READs. A lone READ
// is faster without a second thread.
func (t *uringThread) serveSmallRead(e *uringEntry) {
	q := t.q
	if q.smallReads.Add(1) > 1 && q.beginRead(e) && e.read.Batchable() && q.batch.lend(e) {
		return
	}
	t.serve(e)
	q.smallReads.Add(-1)
}

// beginRead sets e.read if the request is a small READ that the file system can begin.
func (q *uringQueue) beginRead(e *uringEntry) bool {
	if q.u.batcher != nil && e.isSmallRead() {
		in := decodeRead(e.in[0], e.in[1])
		e.read = q.u.batcher.BeginRead(in, e.payload[:in.Size])
	}
	return e.read != nil
}

// giveBack returns the entry that the thread has lent. The batchLoop calls it.
func (t *uringThread) giveBack() {
	if err := t.loop.Post(returnedTag); err != nil {
		t.q.u.cfg.Logger.Error("cannot pass a FUSE request to its thread", "queue", t.q.id, "err", err)
	}
}

// takeBack continues with the entry that the batchLoop has returned.
func (t *uringThread) takeBack() {
	if e := t.entries[0]; e.read == nil {
		t.Answered(e.tag, e.result)
	} else {
		t.serve(e)
		t.q.smallReads.Add(-1)
	}
}

// markBusy counts a thread that has no free entry left. With a spare thread, few requests arrive
// while the kernel has no entry. See kick.
func (q *uringQueue) markBusy() {
	if q.busy.Add(1)+1 >= q.size.Load() {
		q.grow(false)
	}
}

// entryCanceled stops the thread after its last entry.
func (t *uringThread) entryCanceled(errno unix.Errno) {
	t.q.logCanceled(errno)
	if t.live--; t.live == 0 {
		t.loop.Stop()
	}
}

// logCanceled logs why the kernel has canceled an entry, unless the connection has ended.
func (q *uringQueue) logCanceled(errno unix.Errno) {
	if errno != unix.ENOTCONN && errno != unix.ECONNABORTED && errno != unix.ECANCELED {
		q.u.cfg.Logger.Error("the kernel rejected a FUSE queue entry", "queue", q.id, "err", errno)
	}
}

// serveAsync serves a request in a goroutine. If the thread has no free entry left, it registers
// another, so that an unlock always finds one. That takes only address space until it is used.
func (t *uringThread) serveAsync(e *uringEntry) {
	log, node := t.q.u.cfg.Logger, binary.LittleEndian.Uint64(e.head[nodeAt:])
	if t.startWorker(e); t.async < t.live {
		return
	}
	if err := t.register(); err != nil {
		log.Warn("cannot add a FUSE queue entry for a lock waiter", "queue", t.q.id, "err", err)
		return
	}
	t.loop.Flush()
	t.q.kickForLock(node)
}

// startWorker starts the goroutine that serves an entry's request.
func (t *uringThread) startWorker(e *uringEntry) {
	u := t.q.u
	t.async++
	u.workers.Go(func() {
		u.serveEntry(e)
		if err := t.loop.Post(e.tag); err != nil {
			u.cfg.Logger.Error("cannot reply to a FUSE request", "queue", t.q.id, "err", err)
		}
	})
}

// Posted implements iopath.LoopHandler. A goroutine has put a reply into the entry, or the
// batchLoop has returned it.
func (t *uringThread) Posted(tag uint32) {
	if tag == returnedTag {
		t.takeBack()
		return
	}
	e := t.entries[tag]
	if t.async--; e.busy {
		e.busy = false
		t.q.busy.Add(-1)
	}
	t.reply(e)
}

// parse splits the entry's request into its parts, and reports whether their sizes are valid.
func (e *uringEntry) parse() bool {
	total, size := int(binary.LittleEndian.Uint32(e.head)), int(binary.LittleEndian.Uint32(e.head[payloadSizeAt:]))
	e.op, e.unique, e.commit = opcodeOf(e.head), uniqueOf(e.head), binary.LittleEndian.Uint64(e.head[commitAt:])
	own := total - inHeaderBytes - size
	if e.payloadBytes = size; own < 0 || own > opHeaderBytes || size > len(e.payload) {
		return false
	}
	e.in = [3][]byte{e.head[:inHeaderBytes], e.head[opHeaderAt : opHeaderAt+own], e.payload[:size]}
	return true
}

// answerInternally parses the entry's request. If that is invalid or comes from kick, it puts the
// reply into the entry and returns true.
func (e *uringEntry) answerInternally() bool {
	switch {
	case !e.parse():
		e.replyBytes = putError(e.head, e.unique, unix.EIO)
	case e.op == opNotifyReply:
		e.replyBytes = putError(e.head, e.unique, 0)
	default:
		return false
	}
	return true
}

func (t *uringThread) reply(e *uringEntry) { t.q.reply(t.loop, e, e.tag) }

// reply submits the entry's reply. The same ring receives the entry's next request, with the tag.
func (q *uringQueue) reply(ring *iopath.Loop, e *uringEntry, tag uint32) {
	payload := e.replyBytes - outHeaderBytes
	if keep := max(payload, keptBytes); e.tag > 0 && e.payloadBytes > keep {
		// There may be many additional entries, and they may stay idle for long.
		_ = unix.Madvise(e.payload[roundUp(keep, os.Getpagesize()):], unix.MADV_DONTNEED)
	}
	binary.LittleEndian.PutUint32(e.head[payloadSizeAt:], uint32(payload))
	q.submit(ring, &iopath.FileCommand{Tag: tag, Op: cmdCommitAndFetch}, e.commit)
}
