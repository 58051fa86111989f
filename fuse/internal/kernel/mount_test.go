package kernel

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

const (
	testIno    = 2
	blockBytes = 4096
)

// gatedFS is a FileSystem with one file, in which each block starts with its offset. No READ ends
// while its gate is shut.
type gatedFS struct {
	gofuse.RawFileSystem
	conn *Conn
	// noBatch makes BeginRead decline. abandon makes the batches return their Reads unfilled.
	noBatch, abandon atomic.Bool

	gate    atomic.Pointer[chan struct{}]
	running atomic.Int32 // READs that have arrived and not ended
	alone   atomic.Int32 // READs that were not fetched by a batch
	fetches atomic.Int32 // of all batches
	batches atomic.Int32 // that are open

	lock    chan struct{} // holds a value while the file is locked
	waiters atomic.Int32
}

func newGatedFS() *gatedFS {
	fs := &gatedFS{RawFileSystem: gofuse.NewDefaultRawFileSystem(), lock: make(chan struct{}, 1)}
	fs.shut()()
	return fs
}

// shut shuts the gate, and returns the function that opens it.
func (fs *gatedFS) shut() (open func()) {
	gate := make(chan struct{})
	fs.gate.Store(&gate)
	return sync.OnceFunc(func() { close(gate) })
}

func (fs *gatedFS) Connect(c *Conn)          { fs.conn = c }
func (fs *gatedFS) OpenInodes(int) []cfs.Ino { return []cfs.Ino{testIno} }

func (fs *gatedFS) SyncFS(<-chan struct{}, *gofuse.InHeader) gofuse.Status { return gofuse.OK }

func (fs *gatedFS) Lookup(_ <-chan struct{}, _ *gofuse.InHeader, _ string, out *gofuse.EntryOut) gofuse.Status {
	out.NodeId, out.Attr = testIno, gofuse.Attr{Ino: testIno, Mode: unix.S_IFREG | 0o644, Size: 1 << 30, Nlink: 1}
	out.SetEntryTimeout(time.Hour)
	out.SetAttrTimeout(time.Hour)
	return gofuse.OK
}

func (fs *gatedFS) Open(_ <-chan struct{}, _ *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	out.OpenFlags = gofuse.FOPEN_DIRECT_IO | gofuse.FOPEN_NOFLUSH
	return gofuse.OK
}

func (fs *gatedFS) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	n, status := fs.begin(in.Offset, buf).Finish(cancel)
	return gofuse.ReadResultData(buf[:n]), status
}

func (fs *gatedFS) SetLkw(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	if in.Lk.Typ == unix.F_UNLCK {
		<-fs.lock
		return gofuse.OK
	}
	fs.waiters.Add(1)
	defer fs.waiters.Add(-1)
	select {
	case fs.lock <- struct{}{}:
		return gofuse.OK
	case <-cancel:
		return gofuse.EINTR
	}
}

func (fs *gatedFS) SetLk(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	return fs.SetLkw(cancel, in)
}

func (fs *gatedFS) begin(off uint64, buf []byte) *gatedRead {
	r := &gatedRead{fs: fs, off: off, buf: buf, gate: *fs.gate.Load()}
	fs.running.Add(1)
	return r
}

func (fs *gatedFS) BeginRead(in gofuse.ReadIn, buf []byte) Read {
	if fs.noBatch.Load() {
		return nil
	}
	return fs.begin(in.Offset, buf)
}

func (fs *gatedFS) NewReadBatch(loop ReadLoop) ReadBatch {
	fs.batches.Add(1)
	b := &gatedBatch{fs: fs, loop: loop}
	if err := unix.Pipe2(b.pipe[:], unix.O_CLOEXEC); err != nil {
		panic(err)
	}
	return b
}

type gatedRead struct {
	fs      *gatedFS
	off     uint64
	buf     []byte
	gate    chan struct{}
	tag     uint32
	fetched bool
}

func (r *gatedRead) Batchable() bool { return true }
func (r *gatedRead) Ready() bool     { return r.fetched }

func (r *gatedRead) Finish(interrupt <-chan struct{}) (int, gofuse.Status) {
	defer r.fs.running.Add(-1)
	if !r.fetched {
		r.fs.alone.Add(1)
		select {
		case <-r.gate:
		case <-interrupt:
			return 0, gofuse.EINTR
		}
	}
	clear(r.buf)
	binary.LittleEndian.PutUint64(r.buf, r.off)
	return len(r.buf), gofuse.OK
}

// gatedBatch has one fetch in flight at a time, like a client's batch for one server. The fetches
// end by Watch and by Wake in turn.
type gatedBatch struct {
	fs           *gatedFS
	loop         ReadLoop
	pipe         [2]int
	queued, sent []*gatedRead
	token        uint32 // 1 if the fetch in flight ends by Watch
}

func (b *gatedBatch) Add(r Read, tag uint32) {
	r.(*gatedRead).tag = tag
	b.queued = append(b.queued, r.(*gatedRead))
}

func (b *gatedBatch) Send() {
	if len(b.sent) > 0 || len(b.queued) == 0 {
		return
	}
	b.sent, b.queued, b.token = b.queued, nil, 1-b.token
	b.fs.fetches.Add(1)
	if b.token == 1 {
		b.loop.Watch(b.pipe[0], b.token)
	}
	go func(gate chan struct{}, token uint32) {
		if !b.fs.abandon.Load() {
			<-gate
		}
		if token == 1 {
			unix.Write(b.pipe[1], []byte{0})
		} else {
			b.loop.Wake(token)
		}
	}(b.sent[0].gate, b.token)
}

func (b *gatedBatch) Handle(token uint32) {
	if token == 1 {
		unix.Read(b.pipe[0], make([]byte, 1))
	}
	for _, r := range b.sent {
		r.fetched = !b.fs.abandon.Load()
		b.loop.Done(r.tag)
	}
	b.sent = nil
}

func (b *gatedBatch) Close() {
	unix.Close(b.pipe[0])
	unix.Close(b.pipe[1])
	b.fs.batches.Add(-1)
}

// testMount is a gatedFS that the kernel has mounted.
type testMount struct {
	*gatedFS
	t      *testing.T
	cfg    Config
	dir    string
	served chan struct{} // closed when the last Serve has returned
	calls  sync.WaitGroup
}

func newTestMount(t *testing.T) *testMount {
	testkit.NeedRoot(t)
	testkit.NeedFUSE(t)
	cpus, err := PossibleCPUs()
	check(t, err)
	m := &testMount{gatedFS: newGatedFS(), t: t, dir: t.TempDir()}
	m.cfg = Config{
		Options:      gofuse.MountOptions{MaxWrite: MaxWriteBytes, MaxBackground: maxDepth, EnableLocks: true},
		RequestBytes: QueueBytes(cpus), Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Unmount: func() error { return unix.Unmount(m.dir, unix.MNT_FORCE|unix.MNT_DETACH) },
		Mount: func() (int, error) {
			fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
			if err != nil {
				return -1, err
			}
			return fd, unix.Mount("test", m.dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", fd))
		},
	}
	return m
}

// start mounts. At the end of the test, it checks that every Read and batch has ended.
func (m *testMount) start(transport Transport) {
	check(m.t, attach(transport, m.cfg))
	m.serve(transport)
	m.t.Cleanup(func() {
		m.cfg.Unmount() // The test may have unmounted.
		m.calls.Wait()
		<-m.served
		check(m.t, m.conn.Close())
		if reads, batches := m.running.Load(), m.batches.Load(); reads != 0 || batches != 0 {
			m.t.Errorf("%d reads and %d batches are left after the unmount", reads, batches)
		}
	})
}

func (m *testMount) serve(transport Transport) {
	served := make(chan struct{})
	m.served = served
	go func() {
		defer close(served)
		transport.Serve()
	}()
}

// open bypasses package os, whose poller would send a request from inside the runtime.
func (m *testMount) open() int {
	fd, err := unix.Open(m.dir+"/file", unix.O_RDWR|unix.O_CLOEXEC, 0)
	check(m.t, err)
	m.t.Cleanup(func() { unix.Close(fd) })
	return fd
}

// goOn runs call in a thread that is bound to a CPU and blocks the runtime's signals. It returns
// the thread's ID, and a channel for the result.
func (m *testMount) goOn(cpu int, call func() error) (tid int, result <-chan error) {
	started, done := make(chan int), make(chan error, 1)
	m.calls.Go(func() {
		runtime.LockOSThread() // The thread exits with the goroutine.
		var cpus unix.CPUSet
		cpus.Set(cpu)
		err := unix.SchedSetaffinity(0, &cpus)
		if err == nil {
			var signals unix.Sigset_t
			signals.Val[0] = 1 << (unix.SIGURG - 1)
			err = unix.PthreadSigmask(unix.SIG_BLOCK, &signals, nil)
		}
		started <- unix.Gettid()
		if err == nil {
			err = call()
		}
		done <- err
	})
	return <-started, done
}

// readBlock reads and verifies a block.
func readBlock(fd, block int) error {
	buf := make([]byte, blockBytes)
	n, err := unix.Pread(fd, buf, int64(block*blockBytes))
	if got := binary.LittleEndian.Uint64(buf); err == nil && (n != blockBytes || got != uint64(block*blockBytes)) {
		return fmt.Errorf("block %d: got %d bytes from offset %d", block, n, got)
	}
	return err
}

// startReads starts n reads on a CPU, and returns when the file system has them all.
func (m *testMount) startReads(cpu, fd, n int) (results []<-chan error) {
	m.t.Helper()
	want := int(m.running.Load()) + n
	for block := range n {
		_, result := m.goOn(cpu, func() error { return readBlock(fd, block) })
		results = append(results, result)
	}
	testkit.Eventually(m.t, "all reads arrive", func() bool { return int(m.running.Load()) == want },
		func() string { return fmt.Sprintf("%d of %d", m.running.Load(), want) })
	return results
}

// wait returns the result of a call.
func (m *testMount) wait(result <-chan error) error {
	m.t.Helper()
	select {
	case err := <-result:
		return err
	case <-time.After(testkit.Timeout):
		m.t.Fatal("a call has not returned")
		return nil
	}
}

func (m *testMount) wantSuccess(results ...<-chan error) {
	m.t.Helper()
	for _, result := range results {
		check(m.t, m.wait(result))
	}
}

// usableCPUs returns up to two CPUs that the test may run on.
func usableCPUs(t *testing.T) (cpus []int) {
	var set unix.CPUSet
	check(t, unix.SchedGetaffinity(0, &set))
	for cpu := 0; len(cpus) < min(2, set.Count()); cpu++ {
		if set.IsSet(cpu) {
			cpus = append(cpus, cpu)
		}
	}
	return cpus
}
