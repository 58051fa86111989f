package sim

import (
	"bytes"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// newWriter writes a new file in pieces that end inside pages.
type newWriter struct {
	m    *mount
	dir  cfs.Ino
	name string
	file openFile
	data []byte
}

func (m *mount) beginNew(dir cfs.Ino, name string) *newWriter {
	f, err := m.OpenAt(within(callTimeout), root, dir, name, os.O_WRONLY|os.O_CREATE)
	m.site.must(err)
	return &newWriter{m: m, dir: dir, name: name, file: f}
}

func (w *newWriter) extend(n int) {
	p := content(1, uint64(len(w.data)), n)
	w.m.site.succeeds(w.file.WriteAt(within(callTimeout), p, uint64(len(w.data))))
	w.data = append(w.data, p...)
}

func (w *newWriter) stat(m *mount) cfs.Attr {
	a, err := m.Lookup(within(callTimeout), root, w.dir, w.name)
	m.site.must(err)
	return a
}

// readBack checks the file's content, and returns how many READs that took.
func (w *newWriter) readBack() int {
	m, got := w.m, make([]byte, len(w.data))
	before := m.kernel.Requests("READ")
	m.site.must(m.withFile(within(callTimeout), w.dir, w.name, os.O_RDONLY, func(f openFile) error {
		return errorOf(f.ReadAt(within(callTimeout), got, 0))
	}))
	if !bytes.Equal(got, w.data) {
		m.site.violated("%s has the wrong content", w.name)
	}
	return m.kernel.Requests("READ") - before
}

func quickMounts() plan {
	p := threeServers()
	p.WriteBehind, p.RequestTime, p.RequestDelay, p.ReplyDelay = true, 20*time.Microsecond, 0, 0
	return p
}

func TestNewFileIsReadFromThePageCache(t *testing.T) {
	simulate(t, quickMounts(), func(r *run) {
		m := r.sites[0].newMount()
		dir := m.mkdir(cfs.RootIno, "tree")
		for _, tc := range []struct {
			name        string
			pause       time.Duration // after the create
			beforeClose func(*newWriter)
		}{
			{"quick", 0, func(*newWriter) {}},
			{"quick, with fstat", 0, func(w *newWriter) { w.stat(m) }},
			{"slow, with fstat", 10 * time.Millisecond, func(w *newWriter) { w.stat(m) }},
			{"slow, with futimens", 10 * time.Millisecond, func(w *newWriter) {
				r.must(m.SetAttr(within(callTimeout), root, w.file.Ino(), cfs.SetMtime, cfs.Attr{MtimeNS: 5}))
			}},
		} {
			for _, pieces := range []int{1, 20} {
				w := m.beginNew(dir, fmt.Sprint(tc.name, pieces))
				time.Sleep(tc.pause)
				for range pieces {
					w.extend(10 << 10)
				}
				tc.beforeClose(w)
				r.must(w.file.Close(within(callTimeout)))
				time.Sleep(time.Second) // The data is committed.
				if reads := w.readBack(); reads > 0 {
					r.violated("%s: %d READs", w.name, reads)
				}
			}
		}
	})
}

func TestStoredPagesGiveWayToAnotherMount(t *testing.T) {
	simulate(t, quickMounts(), func(r *run) {
		m, other := r.sites[0].newMount(), r.sites[0].newMount()
		for i, wait := range []time.Duration{0, 10 * time.Microsecond, time.Millisecond, time.Minute} {
			w := m.beginNew(cfs.RootIno, fmt.Sprint(i))
			w.extend(5000)
			r.must(w.file.Close(within(callTimeout)))
			time.Sleep(wait)
			r.must(other.withFile(within(callTimeout), w.dir, w.name, os.O_WRONLY, func(f openFile) error {
				return errorOf(f.WriteAt(within(callTimeout), []byte("changed"), 4500))
			}))
			copy(w.data[4500:], "changed")
			w.readBack()
		}
	})
}

func TestWriteThatCanBeToldApartChangesTheMtime(t *testing.T) {
	simulate(t, quickMounts(), func(r *run) {
		m, other := r.sites[0].newMount(), r.sites[0].newMount()
		ctx := within(time.Hour)
		r.must(m.writeAndClose(ctx, cfs.RootIno, "older", nil))
		for i, tc := range []struct {
			name    string
			between func(*newWriter)
			keeps   bool
		}{
			{"nothing", func(*newWriter) {}, true},
			{"a stat", func(w *newWriter) { w.stat(m) }, false},
			{"a pause", func(*newWriter) { time.Sleep(4 * time.Millisecond) }, false},
			{"another open", func(w *newWriter) {
				r.must(m.withFile(ctx, w.dir, w.name, os.O_WRONLY, func(openFile) error { return nil }))
			}, false},
			{"a change of another file", func(w *newWriter) { r.succeeds(m.Mkdir(ctx, root, w.dir, "sub", 0o755)) }, false},
			{"a truncating open of another file", func(*newWriter) {
				r.must(m.withFile(ctx, cfs.RootIno, "older", os.O_WRONLY|os.O_TRUNC, func(openFile) error { return nil }))
			}, false},
			{"another mount's stat", func(w *newWriter) { w.stat(other) }, false},
			{"an overwrite", func(w *newWriter) { r.succeeds(w.file.WriteAt(ctx, w.data[:1], 0)) }, false},
		} {
			w := m.beginNew(m.mkdir(cfs.RootIno, fmt.Sprint(i)), "f")
			w.extend(100)
			tc.between(w)
			w.extend(100)
			r.must(w.file.Close(ctx))
			a, err := other.client.Lookup(ctx, w.dir, w.name)
			r.must(err)
			if kept := a.MtimeNS == a.BtimeNS; kept != tc.keeps || a.Size != 200 {
				r.violated("after %s: kept the time of the creation: %v; size %d", tc.name, kept, a.Size)
			}
		}
	})
}
