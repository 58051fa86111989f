package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/mountd"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/fuse/filecache"
)

func (f *mountFlags) addCache(fl *pflag.FlagSet) {
	f.CacheSize = filecache.DefaultSizeBytes
	fl.StringVar(&f.CacheDir, "cache-dir", "", "local directory that caches whole files for later reads (default: none)")
	fl.Var(&f.CacheSize, "cache-size", "maximum size of the cache directory")
	fl.BoolVar(&f.WritePassthrough, "write-passthrough", false, "write new and truncated files to the cache directory, and upload them at fsync and close")
}

// checkCache validates the flags of the file cache, and makes the directory absolute for the daemon.
func (f *mountFlags) checkCache() error {
	if f.CacheSize <= 0 {
		return cli.Usage("--cache-size", "must be greater than 0")
	}
	if f.CacheDir == "" {
		if f.WritePassthrough {
			return cli.Usage("--write-passthrough", "requires --cache-dir")
		}
		return nil
	}
	if isDirList(f.CacheDir) {
		return cli.Usage("--cache-dir", "%q is a list, but a mount has one cache directory: combine the drives in a RAID 0, or name one of them", f.CacheDir)
	}
	dir, err := filepath.Abs(f.CacheDir)
	if err != nil {
		return cfs.E("--cache-dir", cfs.KindOf(err), err)
	}
	f.CacheDir = dir
	return nil
}

// isDirList reports whether text is a list or a pattern of directories. The name of an existing
// directory is neither, whatever it contains.
func isDirList(text string) bool {
	for dir := filepath.Clean(text); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if name := filepath.Base(dir); strings.ContainsAny(name, ":,;*") || strings.HasSuffix(name, " ") {
			_, err := os.Stat(dir)
			return errors.Is(err, fs.ErrNotExist)
		}
	}
	return false
}

// checkCacheOutside refuses a cache directory whose path leads through the mount point. Once the
// mount hides it, the daemon would look for its copies in the cluster, through its own mount.
func (f *mountFlags) checkCacheOutside(point string) error {
	// A mount that waits for a new daemon would block the lookups below.
	if f.CacheDir == "" || mountd.IsMounted(point) {
		return nil
	}
	if resolved, err := filepath.EvalSymlinks(point); err == nil {
		point = resolved
	}
	for dir := f.CacheDir; dir != "/"; dir = filepath.Dir(dir) {
		resolved, err := filepath.EvalSymlinks(dir) // The last directories may not exist yet.
		if err == nil && strings.HasPrefix(resolved+"/", point+"/") {
			return cli.Usage("--cache-dir", "%q is inside the mount point: choose a directory on a local disk", f.CacheDir)
		}
	}
	return nil
}
