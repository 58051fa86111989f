package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// orderThread is a thread of an orderJob. It makes the calls by which programs publish data without
// fsync, and records them.
type orderThread struct {
	job   *orderJob
	m     *mount
	rng   *rand.Rand
	id    int
	dirs  []cfs.Ino // where it creates names
	count int       // of its names
	// The files are first those that another mount has written.
	published, checkpoint, existing *trackedFile
	descriptors                     []openFile // flushed, but still open
}

var orderSteps = map[string]func(*orderThread, context.Context) error{
	"publish":             (*orderThread).publish,
	"write, then mark":    (*orderThread).writeThenMark,
	"rotate checkpoint":   (*orderThread).rotateCheckpoint,
	"link":                (*orderThread).writeThenLink,
	"publish a directory": (*orderThread).publishDirectory,
	"update, then mark":   (*orderThread).updateThenMark,
	"flush, then mark":    (*orderThread).flushThenMark,
}

// run makes a directory, whose lease it gets, and then takes steps until ctx ends or one fails.
func (t *orderThread) run(ctx context.Context, steps []string) {
	step := "mkdir"
	own, err := t.mkdir(ctx, entry{t.job.top, t.newName("own")})
	t.dirs = append(t.dirs, own.ino, own.ino)
	for i := 0; i < maxOrderSteps && err == nil && ctx.Err() == nil; i++ {
		step = pick(t.rng, steps...)
		err = orderSteps[step](t, ctx)
		t.job.world.Log.Info("STEP "+step, "at", t.m.name, "thread", t.id, "names", t.count, "err", err)
		time.Sleep(time.Duration(t.rng.Int64N(int64(pick(t.rng, time.Microsecond, 10*time.Millisecond, 60*time.Millisecond)))))
	}
	<-t.job.ended
	for _, f := range t.descriptors {
		err = errors.Join(err, f.Close(ctx))
	}
	if !t.m.crashed.Load() {
		t.job.note(t.m, err, "%s, the last step of %s", step, t.job.name)
	}
}

func (t *orderThread) newName(kind string) string {
	t.count++
	return fmt.Sprint(kind, "-", t.id, "-", t.count)
}

func (t *orderThread) newEntry(kind string) entry {
	return entry{pick(t.rng, t.dirs...), t.newName(kind)}
}

// anyData returns data to be stored inline, in a pack, or in several stripes.
func (t *orderThread) anyData() []byte {
	size := pick(t.rng, 1+t.rng.IntN(cfs.MaxInline), cfs.MaxInline+1+t.rng.IntN(100<<10))
	if t.rng.IntN(8) == 0 && t.job.mayWriteLarge.CompareAndSwap(true, false) {
		size = 4<<20 + 1 + t.rng.IntN(1<<20) // The widest stripe has 4 MiB.
	}
	return content(t.rng.Uint64(), 0, size)
}

type directory struct {
	entry
	ino cfs.Ino
}

func (t *orderThread) mkdir(ctx context.Context, e entry) (directory, error) {
	t.job.history.begin("mkdir", e.name, 0)
	ino, err := t.m.Mkdir(ctx, root, e.dir, e.name, 0o755)
	return directory{e, ino}, err
}

// create returns a new file and its descriptor.
func (t *orderThread) create(ctx context.Context, e entry) (*trackedFile, openFile, error) {
	t.job.history.begin("create", e.name, 0)
	fd, err := t.m.OpenAt(ctx, root, e.dir, e.name, os.O_WRONLY|os.O_CREATE|os.O_EXCL)
	if err != nil {
		return nil, nil, err
	}
	attr, err := fd.Attr(ctx)
	if err != nil {
		return nil, nil, errors.Join(err, fd.Close(ctx))
	}
	return t.job.history.track(e, attr.Ino), fd, nil
}

func (t *orderThread) write(ctx context.Context, f *trackedFile, fd openFile, off int) error {
	data := t.anyData()
	f.beginWrite(off, data)
	return errorOf(fd.WriteAt(ctx, data, uint64(off)))
}

func (t *orderThread) writeAndClose(ctx context.Context, f *trackedFile, fd openFile, off int) error {
	err := errors.Join(t.write(ctx, f, fd, off), fd.Close(ctx))
	if err == nil {
		t.job.history.flushed(f)
	}
	return err
}

func (t *orderThread) newFile(ctx context.Context, e entry) (*trackedFile, error) {
	f, fd, err := t.create(ctx, e)
	if err != nil {
		return nil, err
	}
	return f, t.writeAndClose(ctx, f, fd, 0)
}

// mark creates an empty file, a directory or a symbolic link.
func (t *orderThread) mark(ctx context.Context) error {
	switch e := t.newEntry("marker"); t.rng.IntN(3) {
	case 0:
		return errorOf(t.mkdir(ctx, e))
	case 1:
		t.job.history.begin("symlink", e.name, 0)
		return t.m.Symlink(ctx, root, e.dir, e.name, "target")
	default:
		_, fd, err := t.create(ctx, e)
		if err != nil {
			return err
		}
		return fd.Close(ctx)
	}
}

// publish renames a new file to a new name, or over the one that it published last.
func (t *orderThread) publish(ctx context.Context) error {
	f, err := t.newFile(ctx, t.newEntry("temp"))
	if err != nil {
		return err
	}
	from, old := f.entry, t.published
	f.entry, t.published = pick(t.rng, old.entry, t.newEntry("published")), f
	if change := t.job.history.begin("rename to", f.name, f.ino); f.entry == old.entry {
		old.removedBy = change
	}
	return t.m.Rename(ctx, root, from.dir, from.name, f.dir, f.name, 0)
}

func (t *orderThread) writeThenMark(ctx context.Context) error {
	for range 1 + t.rng.IntN(3) {
		if _, err := t.newFile(ctx, t.newEntry("data")); err != nil {
			return err
		}
	}
	return t.mark(ctx)
}

func (t *orderThread) rotateCheckpoint(ctx context.Context) error {
	f, err := t.newFile(ctx, t.newEntry("checkpoint"))
	if err != nil {
		return err
	}
	old := t.checkpoint
	t.checkpoint, old.removedBy = f, t.job.history.begin("unlink", old.name, 0)
	return t.m.Unlink(ctx, root, old.dir, old.name)
}

func (t *orderThread) writeThenLink(ctx context.Context) error {
	f, err := t.newFile(ctx, t.newEntry("data"))
	if err != nil {
		return err
	}
	e := t.newEntry("link")
	t.job.history.begin("link", e.name, 0)
	return t.m.Link(ctx, root, f.ino, e.dir, e.name)
}

func (t *orderThread) publishDirectory(ctx context.Context) error {
	from, err := t.mkdir(ctx, t.newEntry("staging"))
	if err != nil {
		return err
	}
	if _, err := t.newFile(ctx, entry{from.ino, t.newName("data")}); err != nil {
		return err
	}
	to := t.newEntry("directory")
	t.job.history.begin("rename to", to.name, from.ino)
	return t.m.Rename(ctx, root, from.dir, from.name, to.dir, to.name, 0)
}

// updateThenMark overwrites, extends or rewrites a file that another mount has created.
func (t *orderThread) updateThenMark(ctx context.Context) error {
	f := t.existing
	flags, off := pick(t.rng, 0, 0, os.O_APPEND, os.O_APPEND, os.O_TRUNC), t.rng.IntN(f.size)
	if flags == os.O_TRUNC {
		f.beginWrite(0, nil)
	}
	if flags != 0 {
		off = f.size
	}
	fd, err := t.m.OpenAt(ctx, root, f.dir, f.name, os.O_WRONLY|flags)
	if err == nil {
		err = t.writeAndClose(ctx, f, fd, off)
	}
	if err != nil {
		return err
	}
	return t.mark(ctx)
}

// flushThenMark closes a copy of a descriptor, and may write more through the original.
func (t *orderThread) flushThenMark(ctx context.Context) error {
	if t.job.Library {
		return t.writeThenMark(ctx)
	}
	f, fd, err := t.create(ctx, t.newEntry("open"))
	if err != nil {
		return err
	}
	t.descriptors = append(t.descriptors, fd)
	if err := errors.Join(t.write(ctx, f, fd, 0), unaudited(fd).(duplicable).CloseDuplicate(ctx)); err != nil {
		return err
	}
	if t.job.history.flushed(f); t.rng.IntN(2) == 0 {
		if err := t.write(ctx, f, fd, pick(t.rng, f.size, t.rng.IntN(f.size))); err != nil {
			return err
		}
	}
	return t.mark(ctx)
}

type duplicable interface {
	CloseDuplicate(ctx context.Context) error
}
