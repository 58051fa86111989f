package fuse

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/testkit"
)

// TestKernelForgets: what the kernel was given to keep it answers by itself until it is told, and then asks.
func TestKernelForgets(t *testing.T) {
	m := newMemFS()
	dir, s := mounted(t, m)
	k := s.fs.caches
	path := filepath.Join(dir, "f")
	check(t, os.WriteFile(path, []byte("old"), 0o644))
	f, err := os.Open(path)
	check(t, err)
	defer f.Close()
	var st unix.Stat_t
	check(t, unix.Fstat(int(f.Fd()), &st))
	ino := cfs.Ino(st.Ino)
	elsewhere := func(change func(n *memNode)) { // and nobody is told
		m.mu.Lock()
		defer m.mu.Unlock()
		change(m.nodes[ino])
	}

	elsewhere(func(n *memNode) {
		n.attr.Mode = cfs.ModeRegular | 0o600
		n.attr.MtimeNS += 5e9
		copy(n.pages[0][:], "new")
	})
	k.ForgetInode(ino)
	b := make([]byte, 3)
	if _, err := f.ReadAt(b, 0); err != nil || string(b) != "new" {
		t.Errorf("an open file reads %q, %v", b, err)
	}
	if check(t, unix.Fstat(int(f.Fd()), &st)); st.Mode&0o777 != 0o600 {
		t.Errorf("its mode is %o", st.Mode)
	}

	if _, err := os.Stat(filepath.Join(dir, "other")); !os.IsNotExist(err) {
		t.Error(err)
	}
	asked := m.count("lookup")
	for range 10 {
		os.Stat(filepath.Join(dir, "other"))
		os.Stat(path)
	}
	if n := m.count("lookup") - asked; n > 4 {
		t.Errorf("%d lookups of names that the kernel has", n)
	}
	m.mu.Lock()
	root := m.nodes[cfs.RootIno]
	root.names["other"] = ino
	delete(root.names, "f")
	m.mu.Unlock()
	k.ForgetNames(cfs.RootIno)
	if _, err := os.Stat(filepath.Join(dir, "other")); err != nil {
		t.Errorf("a name that was absent: %v", err)
	}
	if _, err := os.Stat(path); !os.IsNotExist(err) {
		t.Errorf("a name that was there: %v", err)
	}

	elsewhere(func(n *memNode) { n.attr.UID = 9 })
	k.ForgetAll()
	if check(t, unix.Fstat(int(f.Fd()), &st)); st.Uid != 9 {
		t.Errorf("after everything was forgotten the owner is %d", st.Uid)
	}
	m.mu.Lock()
	root.names["f"] = ino // so that the mount is as the test's end expects it
	m.mu.Unlock()
}

// TestTargetsAreKept: the kernel asks for the target of a symbolic link once.
func TestTargetsAreKept(t *testing.T) {
	m := newMemFS()
	dir, _ := mounted(t, m)
	check(t, os.Symlink("target", dir+"/link"))
	const looks = 100
	for range looks {
		if got, err := os.Readlink(dir + "/link"); err != nil || got != "target" {
			t.Fatalf("%q, %v", got, err)
		}
	}
	if n := m.count("readlink"); n == 0 || n > looks/10 {
		t.Errorf("%d requests for %d looks", n, looks)
	}
}

// TestMountsBelowStay: what is mounted on a directory of the mount stays there when names are taken back.
func TestMountsBelowStay(t *testing.T) {
	m := newMemFS()
	dir, s := mounted(t, m)
	on := filepath.Join(dir, "on")
	check(t, os.Mkdir(on, 0o755))
	_, err := os.Stat(filepath.Join(dir, "absent")) // so that the kernel has names
	if !os.IsNotExist(err) {
		t.Error(err)
	}
	if err := unix.Mount("below", on, "tmpfs", 0, ""); err != nil {
		testkit.Missing(t, "mounting a tmpfs: %v", err)
	}
	defer unix.Unmount(on, unix.MNT_DETACH)
	s.fs.caches.ForgetNames(cfs.RootIno)
	s.fs.caches.ForgetAll()
	_, err = os.Stat(on)
	check(t, err)
	if found, ok, err := mountinfo.At(on); err != nil || !ok || found.Type != "tmpfs" {
		t.Errorf("after names were taken back there is %+v on it, %v, %v", found, ok, err)
	}
}

// A small file that is in the client's memory is in the kernel's pages with its open, as it is then, whatever was there before.
func TestSmallFilesComeWithTheOpen(t *testing.T) {
	m := newMemFS()
	dir, s := mounted(t, m)
	path := filepath.Join(dir, "f")
	check(t, os.WriteFile(path, nil, 0o644))
	a, err := m.Lookup(t.Context(), cfs.RootIno, "f")
	check(t, err)
	count := func(c prometheus.Counter) float64 {
		var now dto.Metric
		check(t, c.Write(&now))
		return now.GetCounter().GetValue()
	}
	metrics := s.fs.metrics
	asked := count(metrics.requests[opRead])
	for i, size := range []int{5000, 100, 4096, 9000, 4097, maxGiven - 1, 1} {
		testkit.Eventually(t, "the release", func() bool { // The next open must be the only one.
			m.mu.Lock()
			defer m.mu.Unlock()
			return m.nodes[a.Ino].holders == 0
		})
		want := pattern(i+1, size)
		other, err := m.Open(t.Context(), a.Ino, os.O_RDWR)
		check(t, err)
		_, err = m.SetAttr(t.Context(), cfs.Cred{}, a.Ino, cfs.SetSize, cfs.Attr{})
		check(t, err)
		_, err = other.Write(t.Context(), want, 0)
		check(t, err)
		check(t, other.Close(t.Context()))
		s.fs.caches.ForgetInode(a.Ino)

		f, err := os.Open(path)
		check(t, err)
		got := make([]byte, maxGiven+1)
		if n, err := f.Read(got); err != nil || !bytes.Equal(got[:n], want) {
			t.Errorf("%d bytes are read as %d others: %v", size, n, err)
		}
		p, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ, unix.MAP_SHARED)
		check(t, err)
		if p = p[:cap(p)]; !bytes.Equal(p[:size], want) || !bytes.Equal(p[size:], make([]byte, len(p)-size)) {
			t.Errorf("%d bytes are mapped as others", size)
		}
		check(t, unix.Munmap(p[:size]))
		check(t, f.Close())
	}
	if n := count(metrics.requests[opRead]) - asked; n != 0 {
		t.Errorf("%v requests to read small files", n)
	}
	if n := count(metrics.opens.given); n != 7 {
		t.Errorf("%v files came with their open", n)
	}
}

// A truncation or another open would be overwritten with older data.
func TestStoreExcludesTruncationsAndOpens(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const ino = 7
		fs := newFileSystem(backend{}, slog.New(slog.DiscardHandler), NewMetrics(nil))
		beginStore := func() bool { return fs.caches.holds(ino, (*kernelcache.Record).BeginStore) }
		fs.countHandle(&openFile{ino: ino}, 1)
		if !beginStore() || beginStore() {
			t.Fatal("exactly one store should begin")
		}
		var storing atomic.Bool
		var wg sync.WaitGroup
		storing.Store(true)
		wg.Go(func() {
			if err := fs.caches.awaitStore(t.Context(), ino); err != nil || storing.Load() {
				t.Errorf("an open has not waited for the store: %v", err)
			}
		})
		wg.Go(func() {
			r := fs.begin(opSetAttr, nil, &gofuse.InHeader{})
			_, err := fs.sizer.truncate(r, ino, func() (cfs.Attr, error) {
				if storing.Load() || beginStore() {
					t.Error("a truncation and a store overlap")
				}
				return cfs.Attr{}, nil
			})
			if status := r.end(err); !status.Ok() {
				t.Error(status)
			}
		})
		time.Sleep(time.Minute)
		storing.Store(false)
		fs.caches.record(ino, (*kernelcache.Record).EndStore)
		wg.Wait()
	})
}
