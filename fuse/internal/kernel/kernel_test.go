package kernel

import (
	"encoding/binary"
	"errors"
	"math"
	"os"
	"path/filepath"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

func TestCountCPUs(t *testing.T) {
	for list, want := range map[string]int{"0\n": 1, "0-1\n": 2, "0-3,8": 5, "0,2,4-5": 4} {
		if n, err := countCPUs(list); n != want || err != nil {
			t.Errorf("%q: %d, %v", list, n, err)
		}
	}
	for _, bad := range []string{"", "x", "3-1", "0-", "-1", "0-99999999999"} {
		if n, err := countCPUs(bad); err == nil {
			t.Errorf("%q: %d", bad, n)
		}
	}
}

func FuzzParseInit(f *testing.F) {
	f.Add(make([]byte, 104))
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, b []byte) {
		in, err := parseInit(b)
		if err == nil && len(b) < inHeaderBytes+20 && in.Flags2 != 0 {
			t.Error("flags out of nothing")
		}
	})
}

// FuzzEntry checks that the parts of a parsed request lie within its entry.
func FuzzEntry(f *testing.F) {
	good := make([]byte, headBytes)
	binary.LittleEndian.PutUint32(good, inHeaderBytes+16+3)
	binary.LittleEndian.PutUint32(good[payloadSizeAt:], 3)
	f.Add(good)
	f.Fuzz(func(t *testing.T, head []byte) {
		if len(head) < headBytes {
			return
		}
		e := &uringEntry{head: head[:headBytes], payload: make([]byte, 64)}
		if e.parse() && len(e.in[1]) > opHeaderBytes {
			t.Errorf("a header of %d bytes", len(e.in[1]))
		}
	})
}

func TestParseInit(t *testing.T) {
	b := make([]byte, inHeaderBytes+64)
	binary.LittleEndian.PutUint32(b[opcodeAt:], opInit)
	binary.LittleEndian.PutUint32(b[inHeaderBytes:], 7)
	binary.LittleEndian.PutUint32(b[inHeaderBytes+4:], 45)
	binary.LittleEndian.PutUint32(b[inHeaderBytes+12:], gofuse.CAP_INIT_EXT)
	binary.LittleEndian.PutUint32(b[inHeaderBytes+16:], gofuse.CAP_OVER_IO_URING>>32)
	in, err := parseInit(b)
	check(t, err)
	if in.Major != 7 || in.Minor != 45 || in.Flags64()&gofuse.CAP_OVER_IO_URING == 0 {
		t.Errorf("%+v", in)
	}
	if _, err := parseInit(b[:inHeaderBytes+15]); err == nil {
		t.Error("a short INIT")
	}
}

func TestRingFailureIsErrNoURing(t *testing.T) {
	u := &uring{ready: make(chan error, 1)}
	u.ready <- errors.New("forbidden")
	if err := u.awaitThreads(); !errors.Is(err, ErrNoURing) {
		t.Errorf("a ring that cannot be ready: %v", err)
	}
}

func TestPayloadHoldsWholePages(t *testing.T) {
	for page, pages := range map[int]int{4 << 10: 257, 16 << 10: 65, 64 << 10: 17} {
		if got := payloadBytes(page); got != pages*page {
			t.Errorf("payload of %d bytes, want %d pages of %d", got, pages, page)
		}
	}
}

func TestDefaultBackground(t *testing.T) {
	for _, tc := range []struct{ cpus, requestBytes, want int }{
		{1, 256 << 20, 64},
		{2, 256 << 20, 64},
		{2, 8 << 20, 64},
		{64, QueueBytes(64), 2048},
		{64, 1000 * entryBytes(), 500},
		{4096, QueueBytes(4096), math.MaxUint16},
	} {
		if got := DefaultBackground(tc.cpus, tc.requestBytes); int(got) != tc.want {
			t.Errorf("%d CPUs, %d bytes: got %d, want %d", tc.cpus, tc.requestBytes, got, tc.want)
		}
	}
}

func TestQueueDepthIgnoresCPUCount(t *testing.T) {
	for _, cpus := range []int{1, 2, 4, 32, 33, 192, 1024} {
		if depth, err := queueDepth(cpus, QueueBytes(cpus)); depth != maxDepth {
			t.Errorf("%d CPUs with the default limit: depth %d (%v), want %d", cpus, depth, err, maxDepth)
		}
		for limit := 8 << 20; limit <= 1<<30; limit *= 2 {
			depth, err := queueDepth(cpus, limit)
			switch fits := cpus*initialThreads*entryBytes() <= limit; {
			case !fits && errors.Is(err, ErrNoURing):
			case !fits || err != nil || depth < initialThreads || cpus*depth*entryBytes() > limit:
				t.Errorf("%d CPUs in %d bytes: depth %d (%v), want at least %d within the limit",
					cpus, limit, depth, err, initialThreads)
			}
		}
	}
}

func TestRaisePageLimit(t *testing.T) {
	for _, tc := range []struct {
		before, after string // Empty if the sysctl does not exist.
		pageBytes     int
		ok            bool
	}{
		{"256\n", "257", 4096, true},
		{"1024\n", "1024\n", 4096, true},
		{"32\n", "32\n", 4096, false},
		{"junk", "junk", 4096, false},
		{"256\n", "256\n", 65536, true},
		{"", "", 4096, false},
		{"", "", 65536, true},
	} {
		path := filepath.Join(t.TempDir(), "max_pages_limit")
		if tc.before != "" {
			check(t, os.WriteFile(path, []byte(tc.before), 0o644))
		}
		err := raisePageLimit(path, tc.pageBytes)
		if after, _ := os.ReadFile(path); string(after) != tc.after || (err == nil) != tc.ok {
			t.Errorf("%+v: got %q, %v", tc, after, err)
		}
	}
}

// syncFS serves SYNCFS with a function.
type syncFS struct {
	FileSystem
	serve func(cancel <-chan struct{}, h *gofuse.InHeader) gofuse.Status
}

func (syncFS) String() string { return "test" }

func (syncFS) Init(*gofuse.Server) {}

func (fs syncFS) SyncFS(cancel <-chan struct{}, h *gofuse.InHeader) gofuse.Status {
	return fs.serve(cancel, h)
}

// Not every kernel sends SYNCFS, so the test builds the request.
func TestSyncFSHasCallerAndCanBeInterrupted(t *testing.T) {
	const unique, pid, pidAt = 42, 7, 32
	in, reply := make([]byte, inHeaderBytes), make([]byte, outHeaderBytes)
	binary.LittleEndian.PutUint32(in[opcodeAt:], opSyncFS)
	binary.LittleEndian.PutUint64(in[uniqueAt:], unique)
	binary.LittleEndian.PutUint32(in[pidAt:], pid)
	u := &uring{}
	u.server = newProtocolServer(syncFS{serve: func(cancel <-chan struct{}, h *gofuse.InHeader) gofuse.Status {
		if h.Pid != pid || !interrupt(u.server, unique) {
			t.Errorf("the request has PID %d, or cannot be interrupted", h.Pid)
			return gofuse.OK
		}
		<-cancel
		return gofuse.EINTR
	}}, &gofuse.MountOptions{})
	n := u.handle([][]byte{in, make([]byte, 8)}, reply, nil)
	if n != outHeaderBytes || replyErrno(reply) != unix.EINTR || uniqueOf(reply) != unique {
		t.Errorf("reply %x, want EINTR", reply[:n])
	}
}

func TestDevNegotiatesSyncFSWithoutRequiringItOfSuccessors(t *testing.T) {
	const capInitExt = 1 << 30
	request := make([]byte, inHeaderBytes+64)
	binary.LittleEndian.PutUint32(request, uint32(len(request)))
	binary.LittleEndian.PutUint32(request[opcodeAt:], opInit)
	for i, field := range []uint32{7, 45, 0, capInitExt, capSyncFS >> 32} {
		binary.LittleEndian.PutUint32(request[inHeaderBytes+4*i:], field)
	}
	d := newDev(Config{}, syncFS{})
	_, reply, err := negotiate(d.server, request)
	check(t, err)
	d.initReply = reply
	saved, _ := initTerms(d.State().InitReply)
	if flags, _ := initTerms(reply); flags&capSyncFS == 0 || saved != flags&^capSyncFS {
		t.Errorf("negotiated %#x, saved %#x", flags, saved)
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestHandshakeRefusesIDMapOnOldKernels(t *testing.T) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	check(t, err)
	defer unix.Close(pair[0])
	defer unix.Close(pair[1])
	request := make([]byte, inHeaderBytes+64)
	binary.LittleEndian.PutUint32(request, uint32(len(request)))
	binary.LittleEndian.PutUint32(request[opcodeAt:], opInit)
	binary.LittleEndian.PutUint32(request[inHeaderBytes:], 7)
	binary.LittleEndian.PutUint32(request[inHeaderBytes+4:], 40)
	_, err = unix.Write(pair[0], request)
	check(t, err)
	d := newDev(Config{Options: gofuse.MountOptions{IDMappedMount: true}}, syncFS{})
	if _, _, _, err := handshake(pair[1], d.server, &d.cfg, false); cfs.KindOf(err) != cfs.Unsupported {
		t.Errorf("handshake: %v, want Unsupported", err)
	}
}
