package simkernel

import (
	"encoding/binary"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

const (
	fileIno cfs.Ino = 2
	// latency is the time from a reply's content to its arrival.
	latency = 10 * time.Millisecond
	timeout = time.Second
)

// daemon serves one file in the root directory, and never invalidates by itself.
type daemon struct {
	gofuse.RawFileSystem
	t *testing.T
	k *Kernel

	mu         sync.Mutex
	name, data string
}

func withDaemon(t *testing.T, body func(*daemon)) {
	testkit.Bubble(t, func(t *testing.T) {
		d := &daemon{RawFileSystem: gofuse.NewDefaultRawFileSystem(), t: t, k: New(Config{}), name: "a", data: "old"}
		d.k.Connect(d, func() {})
		defer d.k.Unmount()
		body(d)
	})
}

func (d *daemon) set(name, data string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.name, d.data = name, data
}

func (d *daemon) state() (name, data string) {
	defer time.Sleep(latency)
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.name, d.data
}

func fileAttr(data string) gofuse.Attr {
	return gofuse.Attr{Mode: cfs.ModeRegular, Size: uint64(len(data))}
}

func (d *daemon) Lookup(_ <-chan struct{}, _ *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	if current, data := d.state(); name == current {
		out.NodeId, out.Attr = uint64(fileIno), fileAttr(data)
	}
	out.SetEntryTimeout(timeout)
	out.SetAttrTimeout(timeout)
	return gofuse.OK
}

func (d *daemon) GetAttr(_ <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	if out.Mode = cfs.ModeDir; in.NodeId == uint64(fileIno) {
		_, data := d.state()
		out.Attr = fileAttr(data)
	}
	out.SetTimeout(timeout)
	return gofuse.OK
}

func (d *daemon) SetAttr(_ <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	return d.GetAttr(nil, &gofuse.GetAttrIn{InHeader: in.InHeader}, out)
}

func (d *daemon) Open(<-chan struct{}, *gofuse.OpenIn, *gofuse.OpenOut) gofuse.Status {
	return gofuse.OK
}

func (d *daemon) Read(<-chan struct{}, *gofuse.ReadIn, []byte) (gofuse.ReadResult, gofuse.Status) {
	_, data := d.state()
	return gofuse.ReadResultData([]byte(data)), gofuse.OK
}

// notify sends a notification, and returns how long it took.
func (d *daemon) notify(code int32, name string, words ...uint64) time.Duration {
	body, _ := binary.Append(nil, binary.LittleEndian, words) // Its size is fixed.
	start := time.Now()
	if err := d.k.Notify(code, append(body, name...)); err != nil {
		d.t.Error(err)
	}
	return time.Since(start)
}

func (d *daemon) invalidateAttrs() { d.notify(notifyInvalInode, "", uint64(fileIno), 1<<64-1, 0) }

func (d *daemon) invalidatePages() time.Duration {
	return d.notify(notifyInvalInode, "", uint64(fileIno), 0, 0)
}

func (d *daemon) expire(name string) time.Duration {
	return d.notify(notifyInvalEntry, name, uint64(cfs.RootIno), expireOnly<<32|uint64(len(name)))
}

func (d *daemon) open() *File {
	f, err := d.k.OpenAt(d.t.Context(), cfs.Cred{}, cfs.RootIno, "a", os.O_RDONLY)
	if err != nil {
		d.t.Fatal(err)
	}
	return f
}

func (d *daemon) wantRead(f *File, want string) {
	d.t.Helper()
	buf := make([]byte, 100)
	if n, err := f.ReadAt(d.t.Context(), buf, 0); err != nil || string(buf[:n]) != want {
		d.t.Errorf("read %q, %v; want %q", buf[:n], err, want)
	}
}

func (d *daemon) wantStat(name string, size uint64, want error) {
	d.t.Helper()
	if a, err := d.k.Lookup(d.t.Context(), cfs.Cred{}, cfs.RootIno, name); err != want || a.Size != size {
		d.t.Errorf("%s has size %d, %v; want %d, %v", name, a.Size, err, size, want)
	}
}

// overtake runs action while the first reply to call is in flight.
func overtake(call, action func()) {
	var wg sync.WaitGroup
	wg.Go(call)
	synctest.Wait()
	action()
	wg.Wait()
}

func TestEntriesAndAttributesAreCached(t *testing.T) {
	withDaemon(t, func(d *daemon) {
		d.wantStat("a", 3, nil)
		d.wantStat("b", 0, syscall.ENOENT)
		d.set("b", "longer")
		d.wantStat("a", 3, nil)
		d.invalidateAttrs()
		d.wantStat("a", 6, nil)
		d.expire("a")
		d.wantStat("a", 0, syscall.ENOENT)
		d.wantStat("b", 0, syscall.ENOENT)
		time.Sleep(timeout)
		d.wantStat("b", 6, nil)
	})
}

func TestPagesOutlastAttributes(t *testing.T) {
	withDaemon(t, func(d *daemon) {
		f := d.open()
		d.wantRead(f, "old")
		d.set("a", "new")
		d.invalidateAttrs()
		d.wantRead(f, "old")
		d.invalidatePages()
		d.wantRead(f, "new")
		d.set("a", "resized")
		d.invalidateAttrs()
		d.wantRead(f, "resized")
	})
}

func TestOvertakenReplies(t *testing.T) {
	withDaemon(t, func(d *daemon) {
		f := d.open()
		d.set("a", "longer")
		d.invalidateAttrs()
		overtake(func() { d.wantRead(f, "lon") }, d.invalidateAttrs)

		overtake(func() { _ = d.k.SetAttr(d.t.Context(), cfs.Cred{}, fileIno, cfs.SetMode, cfs.Attr{}) }, func() {
			d.set("a", "x")
			d.invalidateAttrs()
		})
		d.wantStat("a", 6, nil)

		d.expire("a")
		overtake(func() { d.wantStat("a", 1, nil) }, func() {
			d.set("b", "x")
			d.expire("a")
		})
		d.wantStat("a", 1, nil)
	})
}

func TestNotificationsWaitForLocks(t *testing.T) {
	withDaemon(t, func(d *daemon) {
		var entry, pages time.Duration
		f := d.open()
		overtake(func() { d.wantStat("b", 0, syscall.ENOENT) }, func() { entry = d.expire("a") })
		overtake(func() { d.wantRead(f, "old") }, func() { pages = d.invalidatePages() })
		if entry != latency || pages != latency {
			d.t.Errorf("INVAL_ENTRY took %v and INVAL_INODE %v, want %v", entry, pages, latency)
		}
	})
}
