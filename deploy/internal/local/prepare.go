package local

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// pollInterval is the period of waits that cannot block in a way that a context interrupts.
	pollInterval = 50 * time.Millisecond
	// shutdownTimeout is how long Remove lets the lab destroy the hosts before it kills the lab.
	shutdownTimeout = 20 * time.Second
)

// The files of BinDir that the hosts get.
var (
	requiredPrograms = []string{"cfs", "cfs-conduit", "cfs-dev", "cfs-s3"}
	optionalPrograms = []string{"cfs-perf", "cfs-query", "cfs-storaged", "claudefs.so"}
)

// systemPrograms lists the machine's programs that the lab and the hosts run.
var systemPrograms = []struct{ name, debianPackage string }{{"ip", "iproute2"}, {"nft", "nftables"}}

// Prepare implements provider.Lifecycle. If files remain from a cluster that no longer runs, as
// after a reboot, it deletes them and starts a new cluster.
func (p *Provider) Prepare(ctx context.Context, progress func(step string)) error {
	if err := p.prepare(ctx, progress); err != nil {
		return cfs.E("prepare the local cluster", cfs.KindOf(err), err)
	}
	return nil
}

func (p *Provider) prepare(ctx context.Context, progress func(step string)) error {
	if err := p.checkPrograms(); err != nil {
		return err
	}
	lock, err := p.lock(ctx, true)
	if err != nil {
		return err
	}
	defer lock.Close()
	exists, err := p.checkDir()
	if err != nil {
		return err
	}
	resp, err := p.call(ctx, request{Op: opPing})
	if err == nil {
		if err := p.checkSettings(resp.Settings); err != nil {
			return err
		}
		return p.copyPrograms()
	}
	if !errors.Is(err, cfs.NotFound) {
		return err
	}
	if exists {
		progress("deleting the files of a cluster that no longer runs")
		if err := os.RemoveAll(p.state); err != nil {
			return err
		}
	}
	progress("creating the cluster's network, with its files in " + p.cfg.Dir)
	if err := os.Mkdir(p.state, 0o700); err != nil {
		return err
	}
	if err := p.copyPrograms(); err != nil {
		return err
	}
	return p.startLab(ctx)
}

func (p *Provider) startLab(ctx context.Context) error {
	const namespaces = unix.CLONE_NEWPID | unix.CLONE_NEWNS | unix.CLONE_NEWNET
	lab, err := startInit(filepath.Join(p.state, binName, "cfs-dev"), labRole, p.state, namespaces)
	if err != nil {
		return err
	}
	return lab.boot(ctx, settings{
		Name:       p.cfg.Name,
		Delay:      cmp.Or(p.cfg.Delay, DefaultDelay),
		DriveBytes: cmp.Or(p.cfg.DriveBytes, DefaultDriveBytes),
		Env:        p.cfg.Env,
	})
}

// checkSettings returns an error if Config asks for other settings than the running cluster has.
func (p *Provider) checkSettings(have settings) error {
	var what string
	switch {
	case p.cfg.Delay != 0 && p.cfg.Delay != have.Delay:
		what = "delay"
	case p.cfg.DriveBytes != 0 && p.cfg.DriveBytes != have.DriveBytes:
		what = "drive size"
	case len(p.cfg.Env) > 0 && !slices.Equal(p.cfg.Env, have.Env):
		what = "environment"
	default:
		return nil
	}
	return cfs.Errorf("compare the settings", cfs.Invalid, `the running cluster has another %s; run "cfs-dev down --all" first`, what)
}

func (p *Provider) checkPrograms() error {
	const op = "find the programs"
	for _, name := range requiredPrograms {
		if _, err := os.Stat(filepath.Join(p.cfg.BinDir, name)); errors.Is(err, fs.ErrNotExist) {
			return cfs.Errorf(op, cfs.NotFound, `%s is not in %s; "make build" builds it`, name, p.cfg.BinDir)
		}
	}
	for _, program := range systemPrograms {
		if _, err := lookPath(program.name, systemPath); err != nil {
			return cfs.Errorf(op, cfs.NotFound, `%s is not installed; "apt-get install %s" provides it`, program.name, program.debianPackage)
		}
	}
	return nil
}

// copyPrograms copies the programs that have changed, so that a rebuild does not affect the hosts.
func (p *Provider) copyPrograms() error {
	dir := filepath.Join(p.state, binName)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := os.Chmod(dir, 0o755); err != nil { // regardless of the umask
		return err
	}
	for _, name := range slices.Concat(requiredPrograms, optionalPrograms) {
		err := copyProgram(filepath.Join(dir, name), filepath.Join(p.cfg.BinDir, name))
		if err != nil && !(errors.Is(err, fs.ErrNotExist) && slices.Contains(optionalPrograms, name)) {
			return err
		}
	}
	return nil
}

func copyProgram(to, from string) error {
	src, err := os.Open(from)
	if err != nil {
		return err
	}
	defer src.Close()
	info, err := src.Stat()
	if err != nil {
		return err
	}
	if old, err := os.Stat(to); err == nil && old.Size() == info.Size() && old.ModTime().Equal(info.ModTime()) {
		return nil
	}
	// A child that another goroutine forks would inherit the descriptor until its exec, and running
	// the copy would then fail with ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	dst, err := os.Create(to + ".new")
	if err != nil {
		return err
	}
	_, err = io.Copy(dst, src)
	if err := cmp.Or(err, dst.Chmod(0o755), dst.Close(), os.Chtimes(dst.Name(), time.Time{}, info.ModTime())); err != nil {
		return err
	}
	return os.Rename(dst.Name(), to)
}

// lock serializes Prepare and Remove between processes. Closing the file releases the lock.
func (p *Provider) lock(ctx context.Context, create bool) (*os.File, error) {
	for {
		if create {
			if err := os.MkdirAll(p.cfg.Dir, 0o755); err != nil {
				return nil, err
			}
		}
		dir, err := os.OpenFile(p.cfg.Dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
		if err != nil {
			return nil, err
		}
		err = unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if err == nil && isCurrent(dir) { // the previous holder may have removed the directory
			return dir, nil
		}
		dir.Close()
		if err != nil && err != unix.EWOULDBLOCK {
			return nil, &fs.PathError{Op: "lock", Path: p.cfg.Dir, Err: err}
		}
		if ctxtime.Sleep(ctx, pollInterval) != nil {
			return nil, ctx.Err()
		}
	}
}

// isCurrent reports whether the name of an open file still refers to it.
func isCurrent(f *os.File) bool {
	opened, err1 := f.Stat()
	named, err2 := os.Stat(f.Name())
	return err1 == nil && err2 == nil && os.SameFile(opened, named)
}

// checkDir reports whether Dir holds a cluster's files. It returns an error if Dir is in use for
// something else.
func (p *Provider) checkDir() (exists bool, err error) {
	const op = "check the directory"
	if info, err := os.Lstat(p.state); err == nil {
		if !info.IsDir() || info.Sys().(*syscall.Stat_t).Uid != 0 {
			return false, cfs.Errorf(op, cfs.Exists, "%s is not a directory that root owns; choose another --dir", p.state)
		}
		return true, nil
	}
	entries, err := os.ReadDir(p.cfg.Dir)
	for _, e := range entries {
		if e.Name() != reportsName {
			return false, cfs.Errorf(op, cfs.NotEmpty, "%s is not empty and holds no cluster; choose another --dir", p.cfg.Dir)
		}
	}
	return false, err
}

// Remove implements provider.Lifecycle. It keeps Dir itself, which may be the user's.
func (p *Provider) Remove(ctx context.Context) error {
	if err := p.remove(ctx); err != nil {
		return cfs.E("remove the local cluster", cfs.KindOf(err), err)
	}
	return nil
}

func (p *Provider) remove(ctx context.Context) error {
	lock, err := p.lock(ctx, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer lock.Close()
	if _, err := p.checkDir(); err != nil {
		return err
	}
	// Killing the lab kills the hosts too, but only the lab can release their hung FUSE mounts.
	bounded, cancel := context.WithTimeout(ctx, shutdownTimeout)
	defer cancel()
	if _, err := p.call(bounded, request{Op: opShutdown}); errors.Is(err, cfs.WrongCluster) {
		return err
	}
	if err := killInit(ctx, p.state); err != nil {
		return err
	}
	return os.RemoveAll(p.state)
}
