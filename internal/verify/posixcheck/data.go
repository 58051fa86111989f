package posixcheck

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

func checkMmap(t *testing.T, a, b string) {
	const n = 3*cfs.BlockSize + 100
	want := Content(1, n)
	Must(t, WriteFile(a+"/f", want))
	f := Open(t, a+"/f", unix.O_RDWR, 0)
	private, err := unix.Mmap(int(f.Fd()), 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE)
	Must(t, err)
	defer unix.Munmap(private)
	copy(private, "private")
	if string(private[:7]) != "private" || !bytes.Equal(private[7:], want[7:]) {
		t.Error("the private mapping differs from the file")
	}
	SameBytes(t, "after a write to a private mapping", a+"/f", want)

	shared, err := unix.Mmap(int(f.Fd()), 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	Must(t, err)
	copy(shared[cfs.BlockSize-3:], "shared")
	copy(want[cfs.BlockSize-3:], "shared")
	// read(2) and a second mapping see it at once; write(2) is seen by the mapping.
	SameBytes(t, "after a write to a shared mapping", a+"/f", want)
	_, err = f.WriteAt([]byte("written"), 2*cfs.BlockSize)
	Must(t, err)
	copy(want[2*cfs.BlockSize:], "written")
	if !bytes.Equal(shared, want) {
		t.Errorf("a write is not seen by the mapping: first difference at %d", FirstDifference(shared, want))
	}
	Must(t, unix.Msync(shared, unix.MS_SYNC))
	Must(t, unix.Munmap(shared))
	Must(t, f.Close())
	SameBytes(t, "on the other mount", b+"/f", want)

	// munmap and close flush the stores since the last msync.
	f = Open(t, a+"/f", unix.O_RDWR, 0)
	shared, err = unix.Mmap(int(f.Fd()), 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	Must(t, err)
	copy(shared, "at the end")
	copy(want, "at the end")
	Must(t, unix.Munmap(shared))
	Must(t, f.Close())
	SameBytes(t, "on the other mount without msync", b+"/f", want)
}

func checkDirectIO(t *testing.T, a, b string) {
	want := Content(2, 4*cfs.BlockSize)
	f := Open(t, a+"/f", unix.O_RDWR|unix.O_CREAT|unix.O_DIRECT, 0o644)
	buf := Aligned(t, len(want))
	copy(buf, want)
	_, err := f.WriteAt(buf, 0)
	Must(t, err)
	// At any offset, of any length.
	copy(buf, "odd")
	_, err = f.WriteAt(buf[:3], 4097)
	Must(t, err)
	copy(want[4097:], "odd")
	got := Aligned(t, len(want))
	n, err := f.ReadAt(got, 0)
	if err != nil || !bytes.Equal(got[:n], want) {
		t.Errorf("%d bytes read directly, first difference at %d, %v", n, FirstDifference(got[:n], want), err)
	}
	// Direct I/O and the page cache see each other's writes.
	g := Open(t, a+"/f", unix.O_RDWR, 0)
	SameBytes(t, "buffered", a+"/f", want)
	_, err = g.WriteAt([]byte("buffered"), 10)
	Must(t, err)
	copy(want[10:], "buffered")
	if _, err = f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
		t.Errorf("a buffered write read directly: first difference at %d, %v", FirstDifference(got, want), err)
	}
	copy(buf, want)
	copy(buf[8192:], "direct")
	copy(want[8192:], "direct")
	_, err = f.WriteAt(buf, 0)
	Must(t, err)
	SameBytes(t, "a direct write read by pages", a+"/f", want)
	Must(t, errors.Join(f.Close(), g.Close()))
	SameBytes(t, "on the other mount", b+"/f", want)
}

// checkAppend appends records through both mounts. None may be lost or torn.
func checkAppend(t *testing.T, a, b string) {
	const each, size = 40, 100
	Must(t, WriteFile(a+"/f", nil))
	done := make(chan error, 2)
	for i, path := range []string{a + "/f", b + "/f"} {
		f := Open(t, path, unix.O_WRONLY|unix.O_APPEND, 0)
		go func() {
			for k := range each {
				if _, err := f.Write(bytes.Repeat([]byte{byte(2*k + i)}, size)); err != nil {
					done <- err
					return
				}
			}
			done <- f.Close()
		}()
	}
	Must(t, errors.Join(<-done, <-done))
	got, err := os.ReadFile(b + "/f")
	Must(t, err)
	seen := map[byte]bool{}
	for off := 0; off+size <= len(got); off += size {
		if r := got[off : off+size]; !bytes.Equal(r, bytes.Repeat(r[:1], size)) {
			t.Fatalf("the record at %d is torn", off)
		}
		seen[got[off]] = true
	}
	if len(got) != 2*each*size || len(seen) != 2*each {
		t.Errorf("%d bytes, %d records, want %d records of %d bytes", len(got), len(seen), 2*each, size)
	}
}

func checkSparse(t *testing.T, a, b string) {
	const far = 1 << 40
	f := Open(t, a+"/f", unix.O_RDWR|unix.O_CREAT, 0o644)
	_, err := f.WriteAt([]byte("far"), far)
	Must(t, err)
	Must(t, f.Sync())
	if st := Stat(t, a+"/f"); st.Size != far+3 || st.Blocks > 64 {
		t.Errorf("size %d, %d blocks", st.Size, st.Blocks)
	}
	g := Open(t, b+"/f", unix.O_RDONLY, 0)
	for _, h := range []*os.File{f, g} {
		data, err := unix.Seek(int(h.Fd()), 0, unix.SEEK_DATA)
		if err != nil || data > far || data < far-1<<20 {
			t.Errorf("the data begins at %d, %v", data, err)
		}
		if hole, err := unix.Seek(int(h.Fd()), data, unix.SEEK_HOLE); err != nil || hole < far+3 {
			t.Errorf("the hole after it begins at %d, %v", hole, err)
		}
		_, err = unix.Seek(int(h.Fd()), far+3, unix.SEEK_DATA)
		WantErrno(t, "SEEK_DATA at the end", err, unix.ENXIO)
		_, err = unix.Seek(int(h.Fd()), far+100, unix.SEEK_HOLE)
		WantErrno(t, "SEEK_HOLE after the end", err, unix.ENXIO)
		buf := make([]byte, 8192)
		if _, err := h.ReadAt(buf, far/2); err != nil || !bytes.Equal(buf, make([]byte, 8192)) {
			t.Errorf("the hole does not read as zeros: %v", err)
		}
	}
	_, err = f.WriteAt([]byte("x"), cfs.MaxFileSize)
	WantErrno(t, "a write beyond the largest file", err, unix.EINVAL)
}

func checkFallocate(t *testing.T, a, b string) {
	const mode0, keep, punch, zero = 0, unix.FALLOC_FL_KEEP_SIZE, unix.FALLOC_FL_PUNCH_HOLE, unix.FALLOC_FL_ZERO_RANGE
	f := Open(t, a+"/f", unix.O_RDWR|unix.O_CREAT, 0o644)
	want := Content(3, 100_000)
	_, err := f.Write(want)
	Must(t, err)
	for _, c := range []struct {
		mode   uint32
		off, n int64
	}{
		{keep | punch, 5000, 10_000}, {keep | punch, 95_000, 20_000}, {zero, 40_001, 7}, {zero | keep, 99_990, 500}, {zero, 99_990, 100},
		{keep, 0, 300_000}, {mode0, 100_000, 1000}, {mode0, 10, 20},
	} {
		Must(t, Fallocate(f, c.mode, c.off, c.n))
		if end := c.off + c.n; c.mode&keep == 0 && end > int64(len(want)) {
			want = append(want, make([]byte, end-int64(len(want)))...)
		}
		if c.mode&(punch|zero) != 0 {
			clear(want[c.off:min(c.off+c.n, int64(len(want)))])
		}
		SameBytes(t, fmt.Sprintf("mode %#x", c.mode), a+"/f", want)
	}
	for _, mode := range []uint32{unix.FALLOC_FL_COLLAPSE_RANGE, unix.FALLOC_FL_INSERT_RANGE, unix.FALLOC_FL_UNSHARE_RANGE} {
		WantErrno(t, fmt.Sprintf("fallocate %#x", mode), Fallocate(f, mode, 0, cfs.BlockSize), unix.EOPNOTSUPP)
	}
	Must(t, f.Close())
	SameBytes(t, "on the other mount", b+"/f", want)
}

func checkCopyRange(t *testing.T, a, b string) {
	want := Content(4, 5<<20+77)
	Must(t, WriteFile(a+"/src", want))
	src, dst := Open(t, a+"/src", unix.O_RDWR, 0), Open(t, a+"/dst", unix.O_RDWR|unix.O_CREAT, 0o644)
	for from, to := int64(0), int64(0); from < int64(len(want)); {
		n, err := unix.CopyFileRange(int(src.Fd()), &from, int(dst.Fd()), &to, 1<<30, 0)
		Must(t, err)
		if n == 0 {
			t.Fatalf("nothing copied at %d", from)
		}
	}
	SameBytes(t, "the copy", a+"/dst", want)
	// Within one file, at odd offsets, and beyond its end.
	from, to := int64(1), int64(len(want)+3)
	n, err := unix.CopyFileRange(int(dst.Fd()), &from, int(dst.Fd()), &to, 10_000, 0)
	if err != nil || n != 10_000 {
		t.Fatalf("%d copied within the file, %v", n, err)
	}
	want = append(append(want, 0, 0, 0), want[1:10_001]...)
	Must(t, dst.Close())
	SameBytes(t, "the copy on the other mount", b+"/dst", want)
	SameBytes(t, "the source on the other mount", b+"/src", want[:5<<20+77])
}

// checkUnlinkedOpen uses open files after either mount has removed their names.
func checkUnlinkedOpen(t *testing.T, a, b string) {
	want := Content(6, 300_000)
	for _, c := range []struct {
		name string
		do   func(name string) error
	}{
		{"here", func(n string) error { return os.Remove(a + "/" + n) }},
		{"there", func(n string) error { return os.Remove(b + "/" + n) }},
		{"over", func(n string) error { return errors.Join(WriteFile(b+"/new", nil), os.Rename(b+"/new", b+"/"+n)) }},
	} {
		Must(t, WriteFile(a+"/"+c.name, want))
		f := Open(t, a+"/"+c.name, unix.O_RDWR, 0)
		Must(t, c.do(c.name))
		Must(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
		got := make([]byte, len(want))
		if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: first difference at %d, %v", c.name, FirstDifference(got, want), err)
		}
		_, err := f.WriteAt([]byte("still"), 1<<20)
		Must(t, err)
		Must(t, f.Sync())
		Must(t, f.Truncate(3))
		var st unix.Stat_t
		if Must(t, unix.Fstat(int(f.Fd()), &st)); st.Nlink != 0 || st.Size != 3 {
			t.Errorf("%s: %d links, %d bytes", c.name, st.Nlink, st.Size)
		}
		Must(t, f.Close())
	}
}

// checkTruncateByPath checks that truncate(2) also discards another mount's dirty data.
func checkTruncateByPath(t *testing.T, a, b string) {
	Must(t, WriteFile(b+"/f", []byte("old")))
	f := Open(t, a+"/f", unix.O_RDWR, 0)
	_, err := f.Write(Content(1, 1<<20))
	Must(t, err)
	Must(t, os.Truncate(b+"/f", 0))
	Must(t, f.Sync())
	for _, dir := range []string{a, b} {
		if st := Stat(t, dir+"/f"); st.Size != 0 {
			t.Errorf("%s: %d bytes after it was truncated", dir, st.Size)
		}
	}
}

// checkLockAfterClose checks that closing a file releases its locks at once.
func checkLockAfterClose(t *testing.T, a, _ string) {
	Must(t, WriteFile(a+"/f", nil))
	for i := range 100 {
		f, err := os.OpenFile(a+"/f", os.O_RDWR, 0)
		Must(t, err)
		if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
			t.Fatalf("lock %d: %v", i, err)
		}
		_, err = f.WriteAt([]byte("x"), int64(i))
		Must(t, errors.Join(err, f.Close()))
	}
	looker := Open(t, a+"/f", unix.O_RDWR, 0)
	for i := range 20 {
		f, err := os.OpenFile(a+"/f", os.O_RDWR, 0)
		Must(t, err)
		Must(t, unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}))
		Must(t, f.Close())
		l := unix.Flock_t{Type: unix.F_WRLCK}
		if Must(t, unix.FcntlFlock(looker.Fd(), unix.F_OFD_GETLK, &l)); l.Type != unix.F_UNLCK {
			t.Fatalf("lock %d is shown after its file was closed: %+v", i, l)
		}
	}
}
