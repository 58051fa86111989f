package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/cachectl"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/units"
)

// cacheFile is a file that "cfs cache" works on, or a directory that it could not list.
type cacheFile struct {
	Path        string `json:"path"`
	State       string `json:"state"`
	SizeBytes   uint64 `json:"size_bytes"`
	CachedBytes uint64 `json:"cached_bytes"`
	Error       string `json:"error,omitempty"`

	id fileID
}

// fileID identifies an inode.
type fileID struct{ dev, ino uint64 }

func idOf(info fs.FileInfo) fileID {
	st := info.Sys().(*syscall.Stat_t)
	return fileID{st.Dev, st.Ino}
}

// open opens the file, unless its path now leads to another one.
func (f *cacheFile) open() (*os.File, error) {
	// O_NONBLOCK keeps the open from hanging if a FIFO has replaced the file.
	file, err := os.OpenFile(f.Path, os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err == nil && idOf(info) != f.id {
		err = errors.New("the file has been replaced")
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

func (f *cacheFile) record(reply cachectl.Reply) {
	f.State, f.SizeBytes, f.CachedBytes = reply.State.String(), reply.SizeBytes, reply.CachedBytes
}

// fail records err, if it is not nil.
func (f *cacheFile) fail(err error) {
	if err != nil {
		f.State, f.Error = "error", withoutPath(err).Error()
	}
}

func withoutPath(err error) error {
	if pathErr, ok := err.(*fs.PathError); ok {
		return pathErr.Err
	}
	return err
}

// explainCacheError replaces the errno of a cache request with its meaning.
func explainCacheError(err error) error {
	switch err {
	case unix.EPERM:
		return errors.New("permission denied: only the file's owner and root can drop it, on a mount without the option idmap")
	case unix.EBUSY:
		return errors.New("the file is open for writing, or was modified or dropped during the fetch")
	case unix.ENOSPC:
		return errors.New("no space: the cache's disk is full, or open files occupy all of --cache-size")
	case unix.ETIMEDOUT:
		return errors.New("timed out: the cache's disk or the cluster does not respond")
	case unix.ENOTTY, unix.ENOSYS:
		return errors.New("the mount runs an older version of cfs: remount it")
	}
	return err
}

// cacheMount is a mount that has a usable cache directory.
type cacheMount struct {
	handle     *os.File // of the first argument in this mount
	limitBytes uint64
}

// cacheFiles is the result of expanding the arguments of "cfs cache".
type cacheFiles struct {
	files  []cacheFile
	seen   map[fileID]bool
	mounts map[uint64]cacheMount // by device number
}

// findCacheFiles lists the regular files at and below paths, each inode once. It fails if a path
// is not in a mount with a cache directory.
func findCacheFiles(ctx context.Context, paths []string, progress *cli.Progress) (*cacheFiles, error) {
	c := &cacheFiles{files: []cacheFile{}, seen: map[fileID]bool{}, mounts: map[uint64]cacheMount{}}
	for _, path := range paths {
		info, err := os.Stat(path)
		if err == nil {
			err = c.addMount(path, info)
		}
		if err == nil {
			err = c.walk(ctx, path, info, progress)
		}
		if err != nil {
			c.close()
			return nil, fmt.Errorf("%s: %w", path, withoutPath(err))
		}
	}
	return c, nil
}

// addMount checks an argument, and records its mount.
func (c *cacheFiles) addMount(path string, info fs.FileInfo) error {
	id := idOf(info)
	if !info.IsDir() && !info.Mode().IsRegular() {
		return errors.New("not a regular file or directory")
	}
	if _, known := c.mounts[id.dev]; known {
		return nil
	}
	table, err := mountinfo.Read()
	if err != nil {
		return fmt.Errorf("cannot read the mount table: %w", err)
	}
	dev := fmt.Sprintf("%d:%d", unix.Major(id.dev), unix.Minor(id.dev))
	if !slices.ContainsFunc(table, func(m mountinfo.Mount) bool { return m.Dev == dev && m.IsClaudeFS() }) {
		return errors.New("not in a ClaudeFS mount")
	}
	handle, err := (&cacheFile{Path: path, id: id}).open()
	if err != nil {
		return err
	}
	reply, err := cachectl.Do(handle, cachectl.Status)
	c.mounts[id.dev] = cacheMount{handle, reply.LimitBytes}
	switch reply.State {
	case cachectl.NoCache:
		return errors.New("the mount has no cache directory: mount it with --cache-dir")
	case cachectl.Disabled:
		return errors.New("the mount's daemon is too old to use a cache directory without passthrough: " +
			"mount again with this version")
	}
	return explainCacheError(err)
}

// walk adds a file, or the files in a tree. It does not follow symbolic links or cross mounts.
func (c *cacheFiles) walk(ctx context.Context, path string, info fs.FileInfo, progress *cli.Progress) error {
	id := idOf(info)
	if c.seen[id] {
		return nil
	}
	c.seen[id] = true
	if !info.IsDir() {
		c.files = append(c.files, cacheFile{Path: path, SizeBytes: uint64(info.Size()), id: id})
		progress.Show("found %d files", len(c.files))
		return ctx.Err()
	}
	entries, err := os.ReadDir(path)
	c.addFailure(path, err)
	for _, e := range entries {
		if !e.IsDir() && !e.Type().IsRegular() {
			continue
		}
		child := filepath.Join(path, e.Name())
		info, err := e.Info()
		if c.addFailure(child, err); err != nil || idOf(info).dev != id.dev {
			continue
		}
		if err := c.walk(ctx, child, info, progress); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// addFailure records a path that cannot be examined. It ignores one that has been removed.
func (c *cacheFiles) addFailure(path string, err error) {
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f := cacheFile{Path: path}
		f.fail(err)
		c.files = append(c.files, f)
	}
}

// checkFit fails if warming the later files would evict the earlier ones.
func (c *cacheFiles) checkFit() error {
	need := map[uint64]uint64{}
	for _, f := range c.files {
		if f.SizeBytes >= cachectl.MinFileBytes && f.SizeBytes <= c.mounts[f.id.dev].limitBytes {
			need[f.id.dev] += (f.SizeBytes + cachectl.BlockBytes - 1) / cachectl.BlockBytes * cachectl.BlockBytes
		}
	}
	for dev, bytes := range need {
		if limit := c.mounts[dev].limitBytes; bytes > limit {
			return fmt.Errorf("the files (%s) are larger than the cache (%s): warm fewer, or raise the mount's --cache-size",
				units.Format(bytes), units.Format(limit))
		}
	}
	return nil
}

// report sums up the files and the current usage of the caches.
func (c *cacheFiles) report() (*cacheReport, error) {
	report := &cacheReport{Files: c.files}
	for _, f := range c.files {
		report.SizeBytes += f.SizeBytes
		report.CachedBytes += f.CachedBytes
		if f.Error != "" {
			report.Failed++
		}
	}
	for _, m := range c.mounts {
		reply, err := cachectl.Do(m.handle, cachectl.Status)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", m.handle.Name(), err)
		}
		report.CacheUsedBytes += reply.UsedBytes
		report.CacheLimitBytes += reply.LimitBytes
	}
	return report, nil
}

func (c *cacheFiles) close() {
	for _, m := range c.mounts {
		_ = m.handle.Close() // It is read-only.
	}
}
