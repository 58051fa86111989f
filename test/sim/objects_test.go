package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// maxObjects is the number of objects from which no more are written.
const maxObjects = 16

// entry is a name in a directory. Inode numbers are the same at both sites.
type entry struct {
	dir  cfs.Ino
	name string
}

// object is a name of a file whose content never changes.
type object struct {
	entry
	site *site // where the name was made
	id   uint64
	size int
}

// objects checks that synced files survive clones, links, renames and removals of other names, in
// directories that all mounts of both sites share.
type objects struct {
	*run
	dirs   []cfs.Ino
	serial atomic.Uint64

	mu      sync.Mutex
	idle    []object    // not in use by a worker
	renamed [][2]object // after a rename with an unknown outcome, one of the two must exist
	removed []entry
}

func startObjects(ctx context.Context, r *run) func(*mount) {
	w, m := &objects{run: r}, r.sites[0].steady[0]
	top := m.mkdir(cfs.RootIno, "objects")
	for i := range 3 {
		w.dirs = append(w.dirs, m.mkdir(top, fmt.Sprint("dir-", i)))
	}
	r.drain()
	for range 3 {
		r.repeat(ctx, 600*time.Millisecond, w.step)
	}
	return w.verify
}

func (w *objects) take(rng *rand.Rand) (o object, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := rng.IntN(maxObjects)
	if ok = i < len(w.idle); ok {
		o = w.idle[i]
		w.idle = slices.Delete(w.idle, i, i+1)
	}
	return o, ok
}

func add[T any](mu *sync.Mutex, list *[]T, item T) {
	mu.Lock()
	defer mu.Unlock()
	*list = append(*list, item)
}

var errWrongContent = errors.New("wrong content")

func (o object) check(ctx context.Context, m *mount) error {
	data, err := m.readFile(ctx, o.dir, o.name)
	if err == nil && !bytes.Equal(data, content(o.id, 0, o.size)) {
		return fmt.Errorf("%s has %d of %d bytes: %w", o.name, len(data), o.size, errWrongContent)
	}
	return err
}

func (w *objects) step(ctx context.Context, rng *rand.Rand) {
	m, id := w.anyMount(rng), w.serial.Add(1)
	next := object{entry{pick(rng, w.dirs...), fmt.Sprint("object-", id)}, m.site, id, anySize(rng)}
	old, ok := w.take(rng)
	if !ok {
		err := m.writeFile(ctx, next.dir, next.name, os.O_EXCL, content(id, 0, next.size))
		if w.note(m, err, "create %s", next.name); err == nil {
			add(&w.mu, &w.idle, next)
		}
		return
	}
	err := old.check(ctx, m)
	if err == nil {
		next.id, next.size = old.id, old.size
		w.change(ctx, m, pick(rng, "clone", "link", "rename", "remove", "remove"), old, next)
		return
	}
	switch add(&w.mu, &w.idle, old); {
	case m.site != old.site: // It has not arrived yet.
	case errors.Is(err, errWrongContent):
		w.violated("%s: %v", m.name, err)
	default:
		w.note(m, err, "read %s", old.name)
	}
}

func (w *objects) change(ctx context.Context, m *mount, action string, old, next object) {
	before := m.contact()
	err := m.changeObject(ctx, action, old, next)
	err = errors.Join(err, m.SyncDir(ctx, old.dir), m.SyncDir(ctx, next.dir))
	w.note(m, err, "%s %s, new name %s", action, old.name, next.name)
	if err == nil && (m.interrupted() || m.contact() != before) {
		w.allow(sessionLost)
		err = cfs.NoSession // SyncDir reports a loss once, maybe to another worker.
	}
	switch {
	case action == "clone" || action == "link":
		add(&w.mu, &w.idle, old)
	case err == nil:
		add(&w.mu, &w.removed, old.entry)
	case action == "rename":
		add(&w.mu, &w.renamed, [2]object{old, next})
	}
	if err == nil && action != "remove" {
		add(&w.mu, &w.idle, next)
	}
}

func (m *mount) changeObject(ctx context.Context, action string, old, next object) (err error) {
	switch action {
	case "clone":
		err = m.clone(ctx, old.entry, next.entry, uint64(old.size))
	case "link":
		err = m.link(ctx, old.entry, next.entry)
	case "rename":
		err = m.Rename(ctx, root, old.dir, old.name, next.dir, next.name, 0)
	case "remove":
		err = m.Unlink(ctx, root, old.dir, old.name)
	}
	return err
}

func (m *mount) clone(ctx context.Context, from, to entry, size uint64) error {
	return m.withFile(ctx, from.dir, from.name, os.O_RDONLY, func(src openFile) error {
		if _, err := src.Attr(ctx); err != nil { // as cp does: the kernel copies up to its cached size
			return err
		}
		return m.withFile(ctx, to.dir, to.name, os.O_WRONLY|os.O_CREATE, func(dst openFile) error {
			_, err := src.CopyRange(ctx, dst, 0, 0, size)
			return errors.Join(err, dst.Sync(ctx))
		})
	})
}

func (m *mount) link(ctx context.Context, from, to entry) error {
	attr, err := m.Lookup(ctx, root, from.dir, from.name)
	if err == nil {
		err = m.Link(ctx, root, attr.Ino, to.dir, to.name)
	}
	return err
}

func (w *objects) verify(m *mount) {
	ctx := within(settleTimeout)
	for _, o := range w.idle {
		if err := o.check(ctx, m); err != nil {
			w.violated("%s: synced file %s: %v", m.name, o.name, err)
		}
	}
	for _, pair := range w.renamed {
		if before, after := pair[0].check(ctx, m), pair[1].check(ctx, m); (before == nil) == (after == nil) {
			w.violated("%s: the rename of %s was not atomic: old name: %v, new name: %v", m.name, pair[0].name, before, after)
		}
	}
	for _, e := range w.removed {
		if _, err := m.Lookup(ctx, root, e.dir, e.name); cfs.KindOf(err) != cfs.NotFound {
			w.violated("%s: removed name %s is back: %v", m.name, e.name, err)
		}
	}
}
