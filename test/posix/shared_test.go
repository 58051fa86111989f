package posix

import (
	"bytes"
	le "encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// dataChanges are what a program does to a file by a descriptor that it keeps open.
var dataChanges = []struct {
	name string
	do   func(f *os.File, n int) error
}{
	{"write", func(f *os.File, n int) error { _, err := f.WriteAt(fmt.Appendf(nil, "write %d", n), 100); return err }},
	{"write at the end", func(f *os.File, n int) error {
		end, err := f.Seek(0, 2)
		if err == nil {
			_, err = f.WriteAt(fmt.Appendf(nil, "end %d", n), end)
		}
		return err
	}},
	{"write of a stripe", func(f *os.File, n int) error {
		_, err := f.WriteAt(posixcheck.Content(uint64(n), 300_000), 1000)
		return err
	}},
	{"shorten", func(f *os.File, n int) error { return f.Truncate(int64(5000 + n)) }},
	{"write before the end", func(f *os.File, n int) error { _, err := f.WriteAt(fmt.Appendf(nil, "tail %d", n), 4990); return err }},
	{"lengthen", func(f *os.File, n int) error { return f.Truncate(int64(9000 + n)) }},
	{"punch", func(f *os.File, _ int) error {
		return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 50, 1000)
	}},
}

// whole is what a descriptor reads from the start to the end, in pieces and directly past it, with the size and times that it tells.
func whole(f *os.File) string {
	var all []byte
	buf := make([]byte, 65536)
	for {
		n, err := unix.Pread(int(f.Fd()), buf, int64(len(all)))
		if err != nil {
			return err.Error()
		}
		if n == 0 {
			break
		}
		all = append(all, buf[:n]...)
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err.Error()
	}
	return fmt.Sprintf("size %d mtime %d %x", st.Size, st.Mtim.Nano(), all)
}

// follow has one mount change a file that both have open, opened by the writer first or by the reader, and after each call looks at it by the
// other one's descriptors: one from before the writer came, or after, and one that is opened each time.
func follow(t *testing.T, writer, reader *cluster.Mount, name string, readerFirst bool) {
	t.Helper()
	at := func(m *cluster.Mount) string { return filepath.Join(m.Point, name) }
	must(t, os.WriteFile(at(writer), posixcheck.Content(1, 20_000), 0o644))
	var w, r *os.File
	openWriter := func() { w = posixcheck.Open(t, at(writer), os.O_RDWR, 0) }
	if readerFirst {
		r = posixcheck.Open(t, at(reader), os.O_RDONLY, 0)
		whole(r) // into its kernel's pages
		openWriter()
	} else {
		openWriter()
		_, err := w.WriteAt([]byte("before the reader came"), 10)
		must(t, err)
		r = posixcheck.Open(t, at(reader), os.O_RDONLY, 0)
	}
	defer w.Close()
	defer r.Close()
	for n := range 6 {
		for _, c := range dataChanges {
			must(t, c.do(w, n))
			got, want := whole(r), whole(w)
			if got != want {
				t.Fatalf("after %s %d the other mount sees\n%.200s\nand not\n%.200s", c.name, n, got, want)
			}
			again := posixcheck.Open(t, at(reader), os.O_RDONLY, 0)
			if got := whole(again); got != want {
				t.Fatalf("after %s %d who opens it on the other mount sees\n%.200s\nand not\n%.200s", c.name, n, got, want)
			}
			must(t, again.Close())
		}
	}
}

// TestWritesAreSeenAtOnce: of a file that two mounts have open each write is seen by the other one when write(2) has returned.
func TestWritesAreSeenAtOnce(t *testing.T) {
	testkit.Long(t)
	c := harness.Start(t, nil)
	a, b := harness.TwoMounts(t, c)
	for _, first := range []bool{true, false} {
		t.Run(fmt.Sprint("reader first ", first), func(t *testing.T) {
			follow(t, a, b, fmt.Sprint("a-", first), first)
			follow(t, b, a, fmt.Sprint("b-", first), first)
		})
	}
	t.Run("appends", func(t *testing.T) { interleave(t, a, b) })
	t.Run("at the same time", func(t *testing.T) { numbers(t, a, b) })
	t.Run("alone again", func(t *testing.T) {
		// A writer that is alone keeps writes back again: 2,000 commits would take seconds.
		path := filepath.Join("/", "alone")
		must(t, posixcheck.WriteFile(a.Point+path, posixcheck.Content(1, 4096)))
		r := posixcheck.Open(t, b.Point+path, os.O_RDONLY, 0)
		w := posixcheck.Open(t, a.Point+path, os.O_WRONLY, 0)
		defer w.Close()
		must(t, r.Close())
		testkit.Eventually(t, "the writer knows that it is alone", func() bool {
			before := commits(t, a)
			for range 50 {
				_, err := w.WriteAt([]byte("alone"), 0)
				must(t, err)
			}
			return commits(t, a)-before < 25
		})
	})
}

// numbers has programs on both mounts write rising numbers to places of one file, and others read them: never less than what had been
// written when the read began.
func numbers(t *testing.T, a, b *cluster.Mount) {
	const places, writes, apart = 8, 60, 1000
	must(t, posixcheck.WriteFile(a.Point+"/slots", make([]byte, places*apart)))
	mounts := [2]*cluster.Mount{a, b}
	var done [places]atomic.Uint64
	var writers, readers sync.WaitGroup
	ended := make(chan struct{})
	fail := func(err error) {
		if err != nil {
			t.Error(err)
		}
	}
	for i := range places {
		w := posixcheck.Open(t, mounts[i%2].Point+"/slots", os.O_RDWR, 0)
		writers.Go(func() {
			for v := uint64(1); v <= writes; v++ {
				if _, err := w.WriteAt(le.LittleEndian.AppendUint64(nil, v), int64(i*apart)); err != nil {
					fail(err)
					return
				}
				done[i].Store(v)
			}
		})
	}
	for i, m := range mounts {
		r := posixcheck.Open(t, m.Point+"/slots", os.O_RDONLY, 0)
		readers.Go(func() {
			for n := i; ; n++ {
				select {
				case <-ended:
					return
				default:
				}
				at := n % places
				least, buf := done[at].Load(), make([]byte, 8)
				if _, err := r.ReadAt(buf, int64(at*apart)); err != nil {
					fail(err)
					return
				}
				if got := le.LittleEndian.Uint64(buf); got < least {
					t.Errorf("mount %s reads %d at place %d, where %d was written before", m.Name, got, at, least)
					return
				}
			}
		})
	}
	writers.Wait()
	close(ended)
	readers.Wait()
}

func commits(t *testing.T, m *cluster.Mount) float64 {
	t.Helper()
	v := harness.Counters(t, m)
	n, ok := v["claudefs_client_commits_total"]
	if !ok {
		t.Fatal("the mount does not count its commits")
	}
	return n
}

// interleave has both mounts append records to one file at the same time, by descriptors that stay open: none is lost or torn, and each is there
// when its write(2) has returned.
func interleave(t *testing.T, a, b *cluster.Mount) {
	const each, size = 60, 100
	must(t, posixcheck.WriteFile(a.Point+"/log", nil))
	var wg sync.WaitGroup
	errs := make([]error, 2)
	logs := [2]*os.File{posixcheck.Open(t, a.Point+"/log", os.O_RDWR|os.O_APPEND, 0), posixcheck.Open(t, b.Point+"/log", os.O_RDWR|os.O_APPEND, 0)}
	for i, f := range logs {
		wg.Go(func() {
			for k := range each {
				record := bytes.Repeat([]byte{byte(2*k + i)}, size)
				_, err := f.Write(record)
				if err == nil {
					all := make([]byte, 3*each*size)
					var n int
					if n, err = unix.Pread(int(f.Fd()), all, 0); err == nil && !slices.Contains(all[:n], record[0]) {
						err = fmt.Errorf("record %d is not there after its write", record[0])
					}
				}
				errs[i] = errors.Join(errs[i], err)
			}
		})
	}
	wg.Wait()
	must(t, errors.Join(errs...))
	must(t, errors.Join(logs[0].Close(), logs[1].Close()))
	got, err := os.ReadFile(b.Point + "/log")
	must(t, err)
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
