package jobs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// treeFanOut is the number of subdirectories in an inner directory of a tree.
	treeFanOut = 8
	// After leasesIdle, a writer has returned all its leases. After justWritten it has them all, but
	// is no longer working in the tree.
	leasesIdle  = 15 * time.Second
	justWritten = 1500 * time.Millisecond
)

// Metadata returns the jobs that each isolate one cost of metadata operations.
func Metadata() []Job {
	return []Job{
		removal("rm-old", 8, leasesIdle), removal("rm-fresh", 8, justWritten), removal("rm-wide", filesPerDir, leasesIdle),
		lookups(), syncs("fsync-1", 1), syncs("fsync-8", 8), copies(),
	}
}

// tree is a directory tree with equally many files of one size in each leaf.
type tree struct{ perDir, size int }

// path returns the path of file i below top. Its name follows no sequence that a mount could
// predict.
func (tr tree) path(top string, i int) string {
	leaf := i / tr.perDir
	return fmt.Sprintf("%s/%d/%d/%d/%08x", top, leaf/treeFanOut/treeFanOut, leaf/treeFanOut%treeFanOut, leaf%treeFanOut, uint32(i)*2654435761)
}

// write creates the tree as entry 0 of the first mount.
func (tr tree) write(ctx context.Context, t Trial) error {
	err := t.each(ctx, 1, func(i int) error {
		path := tr.path(t.path(0, 0), i)
		if i%tr.perDir == 0 {
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				return err
			}
		}
		return os.WriteFile(path, record(i, tr.size), 0o644)
	})
	return errors.Join(err, syncDir(filepath.Dir(tr.path(t.path(0, 0), t.Ops-1))))
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// runTool runs a program, and then commits the directory that it has changed last.
func runTool(ctx context.Context, dir string, argv ...string) error {
	if out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %.300q", argv[0], errors.Join(err, ctx.Err()), out)
	}
	return syncDir(dir)
}

// removal has the second mount remove a tree that the first has written.
func removal(name string, perDir int, age time.Duration) Job {
	tr := tree{perDir, 4000}
	remove := func(ctx context.Context, t Trial) error {
		return runTool(ctx, t.Dirs[1], "rm", "-rf", "--", t.path(1, 0))
	}
	isGone := func(_ context.Context, t Trial) error {
		if _, err := os.Lstat(t.path(0, 0)); !errors.Is(err, fs.ErrNotExist) {
			return cfs.Errorf("verify "+t.path(0, 0), cfs.Corrupt, "the removed tree is still visible (error: %v)", err)
		}
		return nil
	}
	return Job{Name: name, Ops: 6000, RecordBytes: tr.size, Steps: []Step{
		{Name: "write", Run: tr.write},
		{Name: "remove", Settle: age, Run: remove, Check: isGone},
	}}
}

// lookups has one thread of the second mount stat each file once, in shuffled order.
func lookups() Job {
	tr := tree{10 * filesPerDir, 1}
	stat := func(ctx context.Context, t Trial) error {
		order := rand.New(rand.NewPCG(1, 1)).Perm(t.Ops)
		return t.each(ctx, 1, func(i int) error {
			_, err := os.Lstat(tr.path(t.path(1, 0), order[i]))
			return err
		})
	}
	return Job{Name: "lookups", Ops: 6000, RecordBytes: tr.size, Steps: []Step{
		{Name: "write", Run: tr.write},
		{Name: "stat", Access: ReadsOnSecond, Settle: leasesIdle, Run: stat},
	}}
}

// syncs has each thread append 4 KiB to a file of its own, and sync that.
func syncs(name string, threads int) Job {
	const size = 4 << 10
	write := func(ctx context.Context, t Trial) (err error) {
		files := make([]*os.File, threads)
		for i := range files {
			if files[i], err = os.Create(t.path(0, i)); err != nil {
				return err
			}
			defer func() { err = errors.Join(err, files[i].Close()) }()
		}
		return t.each(ctx, threads, func(i int) error {
			if _, err := files[i%threads].Write(record(i, size)); err != nil {
				return err
			}
			return files[i%threads].Sync()
		})
	}
	check := func(_ context.Context, t Trial) error {
		for thread := range threads {
			data, err := os.ReadFile(t.path(1, thread))
			for i := thread; i < t.Ops && err == nil; i += threads {
				err = verify(t.path(1, thread), data[:min(size, len(data))], i, size)
				data = data[min(size, len(data)):]
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	return Job{Name: name, Ops: 2000, RecordBytes: size, Steps: []Step{{Name: "write", Run: write, Check: check}}}
}

// copies runs cp -a within the first mount.
func copies() Job {
	tr := tree{filesPerDir, 110_000}
	cp := func(ctx context.Context, t Trial) error {
		return runTool(ctx, t.Dirs[0], "cp", "-a", "--", t.path(0, 0), t.path(0, 1))
	}
	check := func(ctx context.Context, t Trial) error {
		return t.each(ctx, loaders, func(i int) error {
			path := tr.path(t.path(1, 1), i)
			got, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			return verify(path, got, i, tr.size)
		})
	}
	return Job{Name: "cp", Ops: 1000, RecordBytes: tr.size, Steps: []Step{
		{Name: "write", Run: tr.write},
		{Name: "copy", Run: cp, Check: check},
	}}
}
