package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// batchFile is the model of a file that programs change in passes over its directory.
type batchFile struct {
	entry
	busy   atomic.Bool // a call uses it, or one has had an unknown outcome
	ino    cfs.Ino
	mode   uint32
	data   []byte
	linked *entry // its second name, or nil
}

// batches has one mount after another change the files of a directory, while others look at them.
type batches struct {
	*site
	files []*batchFile
	links cfs.Ino
}

func (s *site) newBatches() *batches {
	m, ctx := s.steady[0], within(callTimeout)
	top := m.mkdir(cfs.RootIno, "batches")
	b, dir := &batches{site: s, links: m.mkdir(top, "links")}, m.mkdir(top, "files")
	for i := range 16 {
		f := &batchFile{entry: entry{dir, fmt.Sprint(i)}, data: content(uint64(i), 0, 100)}
		s.must(m.writeAndClose(ctx, dir, f.name, f.data))
		a, err := m.Lookup(ctx, root, dir, f.name)
		s.must(err)
		f.ino, f.mode, b.files = a.Ino, a.Mode, append(b.files, f)
	}
	s.must(m.client.SyncAll(ctx))
	return b
}

// pass changes most files on one mount. Its links go into a directory that it creates.
func (b *batches) pass(ctx context.Context, rng *rand.Rand) {
	m, actions := pick(rng, b.steady...), []string{"chmod", "overwrite", "append", "link", "unlink", "mixed"}
	action := pick(rng, actions...)
	dir, err := m.Mkdir(ctx, root, b.links, fmt.Sprint(rng.Uint64()), 0o755)
	if b.note(m, err, "mkdir for %s", action); err != nil {
		return
	}
	for _, i := range rng.Perm(len(b.files))[rng.IntN(4):] {
		f, step := b.files[i], action
		if !f.busy.CompareAndSwap(false, true) {
			continue
		}
		if step == "mixed" {
			step = pick(rng, actions[:5]...)
		}
		err := f.change(ctx, m, step, dir, rng)
		if b.note(m, err, "%s %s", step, f.name); err != nil {
			return
		}
		f.busy.Store(false)
	}
	if b.metricsOf(m.registry())("claudefs_client_files_acquired_total", "") > 0 {
		b.world.Log.Info(leasedOldFiles)
	}
}

func (f *batchFile) change(ctx context.Context, m *mount, action string, links cfs.Ino, rng *rand.Rand) error {
	write := func(flags int, data []byte) error {
		return m.withFile(ctx, f.dir, f.name, os.O_WRONLY|flags, func(o openFile) error { return errorOf(o.WriteAt(ctx, data, 0)) })
	}
	if _, err := m.Lookup(ctx, root, f.dir, f.name); err != nil {
		return err
	}
	switch data := content(rng.Uint64(), 0, 1+rng.IntN(pick(rng, 200, 20<<10))); {
	case action == "chmod":
		f.mode = cfs.ModeRegular | rng.Uint32N(0o1000)
		return m.SetAttr(ctx, root, f.ino, cfs.SetMode, cfs.Attr{Mode: f.mode})
	case action == "overwrite":
		f.data = data
		return write(os.O_TRUNC, data)
	case action == "append":
		f.data = append(f.data, data...)
		return write(os.O_APPEND, data)
	case action == "link" && f.linked == nil:
		f.linked = &entry{links, f.name}
		return m.Link(ctx, root, f.ino, links, f.name)
	case action == "unlink" && f.linked != nil:
		link := *f.linked
		f.linked = nil
		return m.Unlink(ctx, root, link.dir, link.name)
	}
	return nil
}

// look compares a file on a mount with the model. It reads the file if whole is set.
func (b *batches) look(ctx context.Context, m *mount, f *batchFile, whole bool) {
	if !f.busy.CompareAndSwap(false, true) {
		return
	}
	defer f.busy.Store(false)
	links := uint32(1)
	if f.linked != nil {
		links++
	}
	a, err := m.Lookup(ctx, root, f.dir, f.name)
	if err == nil && (a.Mode != f.mode || a.Nlink != links || a.Size != uint64(len(f.data))) {
		b.violated("%s: %s has mode %o, %d links and %d bytes, want %o, %d and %d", m.name, f.name, a.Mode, a.Nlink, a.Size, f.mode, links, len(f.data))
	}
	if err == nil && whole {
		var data []byte
		if data, err = m.readFile(ctx, f.dir, f.name); err == nil && !bytes.Equal(data, f.data) {
			b.violated("%s: %s has other content than its last writer's", m.name, f.name)
		}
	}
	b.note(m, err, "look at %s", f.name)
}

func startBatches(ctx context.Context, r *run) func(*mount) {
	b := r.sites[0].newBatches()
	r.repeat(ctx, 2*time.Second, b.pass)
	r.repeat(ctx, pick(r.rng, 100*time.Millisecond, time.Second), func(ctx context.Context, rng *rand.Rand) {
		b.look(ctx, pick(rng, b.steady...), pick(rng, b.files...), rng.IntN(2) == 0)
	})
	return func(m *mount) {
		for _, f := range b.files {
			if m.site == b.site {
				b.look(within(settleTimeout), m, f, true)
			}
		}
	}
}

func TestOthersSeeBatchedChangesAtOnce(t *testing.T) {
	p := threeServers()
	p.WriteBehind = true
	simulate(t, p, func(r *run) {
		b := r.sites[0].newBatches()
		for range 12 {
			time.Sleep(31 * time.Second) // A recall has paused the leasing.
			b.pass(within(callTimeout), r.rng)
			for _, m := range b.steady {
				for _, f := range b.files {
					b.look(within(callTimeout), m, f, r.rng.IntN(2) == 0)
				}
			}
		}
		r.wantReached(leasedOldFiles)
		b.checkConsistency()
	})
}

// leaseOldFiles creates files, lets their leases end, and has the job lease them again.
func (j *awayJob) leaseOldFiles(names ...string) map[string]cfs.Ino {
	inos := map[string]cfs.Ino{}
	names = append([]string{"a", "b", "c", "d"}, names...)
	for _, name := range names {
		j.site.must(j.writeFile(within(callTimeout), j.dir, name, 0, []byte("old data")))
	}
	for range 8 {
		time.Sleep(time.Second)
		// The directory's lease stays.
		j.site.must(j.SetAttr(within(callTimeout), root, j.dir, cfs.SetMode, cfs.Attr{Mode: 0o755}))
	}
	j.site.must(errorOf(j.list(within(callTimeout), j.dir)))
	for _, name := range names {
		a, err := j.Lookup(within(callTimeout), root, j.dir, name)
		j.site.must(err)
		inos[name] = a.Ino
		j.site.must(j.SetAttr(within(callTimeout), root, a.Ino, cfs.SetMode, cfs.Attr{Mode: 0o600}))
	}
	for _, name := range names[:4] {
		j.site.must(j.Unlink(within(callTimeout), root, j.dir, name))
	}
	j.site.must(j.client.SyncAll(within(callTimeout)))
	return inos
}

func (j *awayJob) rewrite(name, data string) {
	ctx := within(100 * time.Millisecond)
	j.site.must(j.withFile(ctx, j.dir, name, os.O_WRONLY|os.O_TRUNC, func(f openFile) error { return errorOf(f.WriteAt(ctx, []byte(data), 0)) }))
}

func TestRewritesAreReplayedWholeOrNotAtAll(t *testing.T) {
	withAwayJob(t, threeServers(), func(j *awayJob) {
		j.leaseOldFiles("mine", "theirs")
		j.cut()
		j.rewrite("mine", "new")
		j.rewrite("theirs", "lost")
		j.site.must(j.other.writeFile(within(12*time.Second), j.dir, "theirs", 0, []byte("OLD")))
		j.comeBack(true)
		j.want("first=data", "mine=new", "theirs=OLD data")
		j.wantRecovered("theirs", "lost")
	})
}

func TestFileOutlivesItsLostLink(t *testing.T) {
	for _, rival := range []string{"other", "final"} {
		t.Run(rival, func(t *testing.T) {
			withAwayJob(t, threeServers(), func(j *awayJob) {
				tmp := j.leaseOldFiles("tmp")["tmp"]
				j.cut()
				ctx := within(100 * time.Millisecond)
				j.site.must(j.Link(ctx, root, tmp, j.dir, "final"))
				j.site.must(j.Unlink(ctx, root, j.dir, "tmp"))
				j.site.must(j.other.writeFile(within(12*time.Second), j.dir, rival, os.O_EXCL, []byte("x")))
				if j.comeBack(rival != "final"); rival == "final" { // A link is a claim.
					j.want("first=data", "tmp=old data", "final=x")
				} else {
					j.want("first=data", "final=old data", "other=x")
				}
			})
		})
	}
}
