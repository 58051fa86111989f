package kernel

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestForgetPacer(t *testing.T) {
	const forgets = 100
	for name, c := range map[string]struct {
		gap     time.Duration
		running func(i uint64) []uint64
		strays  bool // each FORGET follows another request through /dev/fuse
		pauses  int
		checks  int
	}{
		"burst":           {forgetPause, func(i uint64) []uint64 { return []uint64{i} }, false, forgets - 1, forgets},
		"single FORGETs":  {time.Second, func(uint64) []uint64 { return nil }, false, 0, forgets},
		"waiting request": {forgetPause / 100, func(i uint64) []uint64 { return []uint64{i + 1, 0} }, false, 0, 2},
		"without queues":  {forgetPause, func(uint64) []uint64 { return nil }, true, 0, 0},
	} {
		now, pauses, checks := time.Unix(1, 0), 0, 0
		p := forgetPacer{pause: forgetPause, running: func() []uint64 {
			checks++
			return c.running(uint64(checks))
		}}
		for range forgets {
			now = now.Add(c.gap)
			if c.strays {
				p.suspend(now)
			}
			if p.afterForget(now) > 0 {
				pauses++
			}
		}
		if pauses != c.pauses || checks != c.checks {
			t.Errorf("%s: %d pauses and %d checks, want %d and %d", name, pauses, checks, c.pauses, c.checks)
		}
	}
}

// removalFS adds a file that can be removed for each number from firstRemovable on.
type removalFS struct {
	*gatedFS
	lookups, forgotten atomic.Int64
}

const firstRemovable = 100

func (fs *removalFS) Lookup(cancel <-chan struct{}, h *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	status := fs.gatedFS.Lookup(cancel, h, name, out)
	if _, err := fmt.Sscan(name, &out.NodeId); err == nil {
		fs.lookups.Add(1)
	}
	return status
}

func (fs *removalFS) Unlink(<-chan struct{}, *gofuse.InHeader, string) gofuse.Status {
	return gofuse.OK
}

func (fs *removalFS) Forget(_, lookups uint64) { fs.forgotten.Add(int64(lookups)) }

// removalMount is a removalFS on io_uring.
type removalMount struct {
	*testMount
	fs *removalFS
}

func startRemovalMount(t *testing.T, configure func(*forgetPacer)) *removalMount {
	m := &removalMount{testMount: newTestMount(t)}
	testkit.NeedIOURing(t)
	if err := EnableURing(); err != nil {
		t.Skip(err)
	}
	m.fs = &removalFS{gatedFS: m.gatedFS}
	u := newURing(m.cfg, m.fs)
	configure(&u.forgets)
	m.start(u)
	return m
}

// remove unlinks files, and waits for their FORGETs.
func (m *removalMount) remove(files int) {
	for i := range files {
		check(m.t, unix.Unlink(fmt.Sprint(m.dir, "/", firstRemovable+i)))
	}
	testkit.Eventually(m.t, "all FORGETs arrive", func() bool { return m.fs.forgotten.Load() == m.fs.lookups.Load() })
}

func TestURingJoinsForgets(t *testing.T) {
	const files = 500
	var checks atomic.Int64 // one for each read, because nothing suspends the pacer
	m := startRemovalMount(t, func(p *forgetPacer) {
		p.pause = 200 * time.Millisecond // A busy machine needs long for an unlink.
		p.running = func() []uint64 {
			checks.Add(1)
			return nil
		}
	})
	m.remove(files)
	if reads := checks.Load(); reads == 0 || reads > files/4 {
		t.Errorf("%d FORGETs took %d reads, want 1 to %d", files, reads, files/4)
	}
}

func TestForgetsDoNotDelayInterrupt(t *testing.T) {
	m := startRemovalMount(t, func(p *forgetPacer) { p.pause = time.Hour })
	fd := m.open()
	defer m.shut()()
	tid, result := m.goOn(usableCPUs(t)[0], func() error { return readBlock(fd, 0) })
	testkit.Eventually(t, "the read arrives", func() bool { return m.running.Load() == 1 })
	m.remove(100)
	check(t, unix.Tgkill(unix.Getpid(), tid, unix.SIGWINCH))
	if err := m.wait(result); err != unix.EINTR {
		t.Errorf("the read returned %v, want EINTR", err)
	}
}
