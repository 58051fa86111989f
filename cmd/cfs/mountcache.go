package main

import (
	"path/filepath"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cfs"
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
	dir, err := filepath.Abs(f.CacheDir)
	if err != nil {
		return cfs.E("--cache-dir", cfs.KindOf(err), err)
	}
	f.CacheDir = dir
	return nil
}
