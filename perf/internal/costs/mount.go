package costs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
)

func startMount(ctx context.Context, c *cluster.Cluster, name string, uid int) (*instance, error) {
	m, err := c.Mount(ctx, name)
	if err != nil {
		return nil, err
	}
	return &instance{
		pid:  m.Process.PID,
		stop: func() error { return m.Unmount(context.WithoutCancel(ctx)) },
		enter: func(_ context.Context, dir string) (driver, func(), error) {
			// The user may not search the path to the mount point, so all calls start here.
			fd, err := unix.Open(filepath.Join(m.Point, topDir, dir), unix.O_PATH|unix.O_CLOEXEC, 0)
			return &mountDriver{dir: fd, uid: uid}, func() { unix.Close(fd) }, err
		},
	}, nil
}

// mountDriver makes system calls.
type mountDriver struct{ dir, uid int }

// asUser calls f with the user's permissions.
func (d *mountDriver) asUser(f func() error) (err error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	uid, uidErr := unix.SetfsuidRetUid(d.uid)
	gid, gidErr := unix.SetfsgidRetGid(d.uid)
	defer func() { err = errors.Join(err, uidErr, gidErr, unix.Setfsuid(uid), unix.Setfsgid(gid)) }()
	// setfsuid(2) reports no failure, but a second call returns the current value.
	if now, _ := unix.SetfsuidRetUid(d.uid); now != d.uid {
		return fmt.Errorf("switch to user %d: %w", d.uid, unix.EPERM)
	}
	return f()
}

// with opens a file as the user, calls use, and closes it.
func (d *mountDriver) with(name string, flags int, use func(*os.File) error) error {
	return d.asUser(func() error {
		fd, err := unix.Openat(d.dir, name, flags|unix.O_CLOEXEC, fileMode)
		if err != nil {
			return err
		}
		f := os.NewFile(uintptr(fd), name)
		return errors.Join(use(f), f.Close())
	})
}

func (d *mountDriver) list(context.Context) (sizes []int64, _ error) {
	err := d.with(".", unix.O_RDONLY|unix.O_DIRECTORY, func(dir *os.File) error {
		names, err := dir.Readdirnames(0)
		for i := 0; i < len(names) && err == nil; i++ {
			var st unix.Stat_t
			err = unix.Fstatat(d.dir, names[i], &st, unix.AT_SYMLINK_NOFOLLOW)
			sizes = append(sizes, st.Size)
		}
		return err
	})
	return sizes, err
}

func (d *mountDriver) open(_ context.Context, name string) (int64, error) {
	var st unix.Stat_t
	err := d.with(name, unix.O_RDONLY, func(f *os.File) error { return unix.Fstat(int(f.Fd()), &st) })
	return st.Size, err
}

func (d *mountDriver) read(_ context.Context, name string, buf []byte) error {
	return d.with(name, unix.O_RDONLY, func(f *os.File) error {
		for part := range slices.Chunk(buf, callBytes) {
			if _, err := io.ReadFull(f, part); err != nil {
				return err
			}
		}
		return nil
	})
}

func (d *mountDriver) write(_ context.Context, name string, data []byte) error {
	return d.with(name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL, func(f *os.File) error {
		for part := range slices.Chunk(data, callBytes) {
			if _, err := f.Write(part); err != nil {
				return err
			}
		}
		return nil
	})
}

func (d *mountDriver) rename(_ context.Context, from, to string) error {
	return d.asUser(func() error { return unix.Renameat(d.dir, from, d.dir, to) })
}

func (d *mountDriver) remove(_ context.Context, name string) error {
	return d.asUser(func() error { return unix.Unlinkat(d.dir, name, 0) })
}

func (d *mountDriver) sync(_ context.Context, names []string) error {
	for _, name := range append(slices.Clip(names), ".") {
		if err := d.with(name, unix.O_RDONLY, (*os.File).Sync); err != nil {
			return err
		}
	}
	return nil
}

// readDirect reads as a database does, on the descriptor with which it also writes.
func (d *mountDriver) readDirect(name string, buf []byte) error {
	return d.with(name, unix.O_RDWR|unix.O_DIRECT, func(f *os.File) (err error) {
		// It goes backwards, so that read-ahead cannot hide a call whose parts are serial.
		for off := len(buf) - callBytes; off >= 0 && err == nil; off -= callBytes {
			_, err = f.ReadAt(buf[off:][:callBytes], int64(off))
		}
		return err
	})
}

// writeDirect overwrites a file with one durable write.
func (d *mountDriver) writeDirect(name string, data []byte) error {
	return d.with(name, unix.O_WRONLY|unix.O_DIRECT|unix.O_DSYNC, func(f *os.File) error {
		_, err := f.WriteAt(data, 0)
		return err
	})
}
