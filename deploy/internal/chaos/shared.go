package chaos

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/verify/linear"
)

const (
	// sharedPace is a worker's pause between operations.
	sharedPace = 20 * time.Millisecond
	// sharedNames is the number of names of each type in a directory. It is small, so that the sites
	// often choose the same one.
	sharedNames = 3
	// sharedDepth is the number of levels below the shared directory that the workers change.
	sharedDepth = 2
)

// The prefixes of the names, by type.
const (
	dirPrefix  = "d"
	filePrefix = "f"
	linkPrefix = "s"
)

// writeSizes includes sizes that are stored inline and in stripes.
var writeSizes = []int{20, 20, 20, 3 << 10, 80 << 10}

// sharedWorker changes a tree at random, while the other site does the same.
type sharedWorker struct {
	c    *client.Client
	root cfs.Ino
	rng  *rand.Rand

	changes int
	err     error // the first one that neither the chosen names nor a fault explains
}

// sharedOps lists the changes. Each one works in the given directory.
var sharedOps = []struct {
	name string
	do   func(w *sharedWorker, ctx context.Context, dir cfs.Ino) error
}{
	{"write", (*sharedWorker).write},
	{"write", (*sharedWorker).write},
	{"mkdir", func(w *sharedWorker, ctx context.Context, dir cfs.Ino) error {
		_, err := mkdir(ctx, w.c, dir, w.name(dirPrefix))
		return err
	}},
	{"symlink", func(w *sharedWorker, ctx context.Context, dir cfs.Ino) error {
		_, err := w.c.Create(ctx, cfs.Cred{}, dir, w.name(linkPrefix), cfs.ModeSymlink|0o777, 0, w.unique(), true)
		return err
	}},
	{"unlink", func(w *sharedWorker, ctx context.Context, dir cfs.Ino) error {
		return w.c.Unlink(ctx, cfs.Cred{}, dir, w.name(w.oneOf(filePrefix, linkPrefix)))
	}},
	{"rmdir", func(w *sharedWorker, ctx context.Context, dir cfs.Ino) error {
		return w.c.Rmdir(ctx, cfs.Cred{}, dir, w.name(dirPrefix))
	}},
	{"rename", func(w *sharedWorker, ctx context.Context, dir cfs.Ino) error {
		prefix := w.oneOf(filePrefix, filePrefix, dirPrefix)
		return w.c.Rename(ctx, cfs.Cred{}, dir, w.name(prefix), w.dir(ctx), w.name(prefix), 0)
	}},
	{"link", func(w *sharedWorker, ctx context.Context, dir cfs.Ino) error {
		a, err := w.c.Lookup(ctx, dir, w.name(filePrefix))
		if err == nil {
			_, err = w.c.Link(ctx, cfs.Cred{}, a.Ino, w.dir(ctx), w.name(filePrefix))
		}
		return err
	}},
	{"setattr", (*sharedWorker).setAttr},
	{"setxattr", func(w *sharedWorker, ctx context.Context, dir cfs.Ino) error {
		a, err := w.c.Lookup(ctx, dir, w.name(w.oneOf(filePrefix, dirPrefix)))
		if err == nil {
			err = w.c.SetXattr(ctx, cfs.Cred{}, a.Ino, w.name("user.x"), []byte(w.unique()), 0)
		}
		return err
	}},
}

func (w *sharedWorker) run(ctx context.Context) {
	for ctxtime.Sleep(ctx, sharedPace) == nil {
		w.step(ctx)
	}
}

func (w *sharedWorker) step(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, linear.OpTimeout)
	defer cancel()
	op := sharedOps[w.rng.IntN(len(sharedOps))]
	switch err := op.do(w, ctx, w.dir(ctx)); cfs.KindOf(err) {
	case cfs.KindOK:
		w.changes++
	case cfs.NotFound, cfs.Stale, cfs.Exists, cfs.NotEmpty:
	default:
		movedIntoItself := op.name == "rename" && cfs.KindOf(err) == cfs.Invalid
		if !movedIntoItself && !linear.Indefinite(err) {
			w.err = cmp.Or(w.err, fmt.Errorf("%s: %w", op.name, err))
		}
	}
}

func (w *sharedWorker) oneOf(words ...string) string { return words[w.rng.IntN(len(words))] }

func (w *sharedWorker) name(prefix string) string { return fmt.Sprint(prefix, w.rng.IntN(sharedNames)) }

func (w *sharedWorker) unique() string { return fmt.Sprintf("%016x", w.rng.Uint64()) }

// dir follows a random path as far as it exists.
func (w *sharedWorker) dir(ctx context.Context) cfs.Ino {
	dir := w.root
	for range w.rng.IntN(sharedDepth + 1) {
		if a, err := w.c.Lookup(ctx, dir, w.name(dirPrefix)); err == nil {
			dir = a.Ino
		}
	}
	return dir
}

func (w *sharedWorker) write(ctx context.Context, dir cfs.Ino) error {
	a, err := w.c.Create(ctx, cfs.Cred{}, dir, w.name(filePrefix), cfs.ModeRegular|0o644, 0, "", false)
	if err != nil {
		return err
	}
	f, err := w.c.Open(ctx, a.Ino, unix.O_WRONLY)
	if err != nil {
		return err
	}
	pattern := []byte(w.unique())
	data := bytes.Repeat(pattern, writeSizes[w.rng.IntN(len(writeSizes))]/len(pattern))
	_, err = f.Write(ctx, data, w.rng.Uint64N(100))
	return cmp.Or(err, f.Close(ctx))
}

func (w *sharedWorker) setAttr(ctx context.Context, dir cfs.Ino) error {
	a, err := w.c.Lookup(ctx, dir, w.name(filePrefix))
	if err != nil {
		return err
	}
	masks := []cfs.SetMask{cfs.SetMode, cfs.SetUID | cfs.SetGID, cfs.SetMtime, cfs.SetSize}
	_, err = w.c.SetAttr(ctx, cfs.Cred{}, a.Ino, masks[w.rng.IntN(len(masks))], cfs.Attr{
		Mode: 0o600 | w.rng.Uint32N(0o100), UID: w.rng.Uint32N(3), GID: w.rng.Uint32N(3),
		MtimeNS: w.rng.Int64N(1e18), Size: w.rng.Uint64N(8 << 10),
	})
	return err
}
