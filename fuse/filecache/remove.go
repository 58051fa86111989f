package filecache

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
)

// Remove deletes the cache in dir, but nothing else that dir contains. It does nothing if dir is
// not a cache, and fails with cfs.Busy if a mount uses it.
func Remove(dir string) error {
	owner, _ := os.ReadFile(filepath.Join(dir, clusterFile))
	cluster, isCache := strings.CutPrefix(string(owner), format)
	if !isCache {
		return nil
	}
	lock, err := claim("cache directory "+dir, dir, strings.TrimSuffix(cluster, "\n"))
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := os.RemoveAll(filepath.Join(dir, filesDir)); err != nil {
		return err
	}
	return cmp.Or(os.Remove(filepath.Join(dir, clusterFile)), os.Remove(lock.Name()))
}
