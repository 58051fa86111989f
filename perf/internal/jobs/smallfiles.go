package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

const (
	filesPerDir = 100
	nobody      = 65534
)

// dataset writes small files on one mount, and reads them in shuffled order on the other.
func dataset(name string, files, size int) Job {
	return Job{Name: name, Ops: files, RecordBytes: size, Steps: []Step{
		{Name: "ingest", Run: func(ctx context.Context, t Trial) error { return t.ingest(ctx, size) }},
		{Name: "epoch", Access: ReadsOnSecond, Settle: 6 * time.Second, Run: epoch(size, unix.Openat)},
		{Name: "epoch-nonowner", Access: ReadsOnSecond, NonOwner: true, Run: epoch(size, openAsNobody)},
	}}
}

func (t Trial) sampleDirs() int { return max(1, t.Ops/filesPerDir) }

func (t Trial) sampleName(i int) string { return fmt.Sprintf("%d/%d", i%t.sampleDirs(), i) }

func (t Trial) ingest(ctx context.Context, size int) error {
	for i := range t.sampleDirs() {
		if err := os.Mkdir(t.path(0, i), 0o755); err != nil {
			return err
		}
	}
	return t.each(ctx, loaders, func(i int) error {
		f, err := os.Create(filepath.Join(t.Dirs[0], t.sampleName(i)))
		if err != nil {
			return err
		}
		if _, err = f.Write(record(i, size)); err == nil && i+loaders >= t.Ops {
			err = f.Sync()
		}
		return errors.Join(err, f.Close())
	})
}

// epoch reads every sample once. It uses relative paths, because another user may be unable to
// search the directory's ancestors.
func epoch(size int, openat func(int, string, int, uint32) (int, error)) func(context.Context, Trial) error {
	return func(ctx context.Context, t Trial) error {
		dir, err := os.OpenFile(t.Dirs[1], unix.O_PATH, 0)
		if err != nil {
			return err
		}
		defer dir.Close()
		order, bufs := rand.New(rand.NewPCG(1, 1)).Perm(t.Ops), make([]byte, loaders*size)
		return t.each(ctx, loaders, func(i int) error {
			name, buf := t.sampleName(order[i]), bufs[i%loaders*size:][:size]
			fd, err := -1, error(unix.EINTR)
			for errors.Is(err, unix.EINTR) {
				fd, err = openat(int(dir.Fd()), name, unix.O_RDONLY|unix.O_CLOEXEC, 0)
			}
			path := filepath.Join(dir.Name(), name)
			if err != nil {
				return &os.PathError{Op: "open", Path: path, Err: err}
			}
			f := os.NewFile(uintptr(fd), path)
			return errors.Join(readRecord(f, buf, order[i]), f.Close())
		})
	}
}

// openAsNobody is unix.Openat with the permission checks of an unprivileged user.
func openAsNobody(dir int, name string, flags int, mode uint32) (fd int, err error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own, err := unix.SetfsuidRetUid(nobody)
	if err != nil {
		return -1, err
	}
	defer func() { err = errors.Join(err, unix.Setfsuid(own)) }()
	// setfsuid(2) reports no failure, but a second call returns the current value.
	if uid, _ := unix.SetfsuidRetUid(nobody); uid != nobody {
		return -1, fmt.Errorf("switch to user %d: %w", nobody, unix.EPERM)
	}
	return unix.Openat(dir, name, flags, mode)
}

// sharedDir has all ranks create files in one directory, as mdtest-hard does. Each file is
// read on the next mount, and removed on its own.
func sharedDir() Job {
	const size = 3901
	step := func(name string, access Access, shift int, do func(path string, i int) error) Step {
		return Step{Name: name, Access: access, Run: func(ctx context.Context, t Trial) (err error) {
			ranks, batch := t.sharingRanks(), t.Ops
			if t.Lockstep {
				batch = ranks
			}
			for first := 0; first < t.Ops && err == nil; first += batch {
				part := Trial{Ops: min(batch, t.Ops-first)}
				err = part.each(ctx, ranks, func(i int) error { return do(t.path((i+shift)%len(t.Dirs), first+i), first+i) })
			}
			return err
		}}
	}
	// With fewer files, the removal would mostly measure how the mounts begin to share the directory.
	return Job{Name: "mdtest-hard", Ops: 10_000, RecordBytes: size, Steps: []Step{
		step("create", Writes, 0, func(path string, i int) error { return os.WriteFile(path, record(i, size), 0o644) }),
		step("read", ReadsOnAll, 1, func(path string, i int) error {
			got, err := os.ReadFile(path)
			return cmp.Or(err, verify(path, got, i, size))
		}),
		step("remove", Writes, 0, func(path string, _ int) error { return os.Remove(path) }),
	}}
}
