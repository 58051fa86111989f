package mountspec

import (
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// ClusterPrefix marks an argument as a path in the cluster, whatever is mounted locally.
const ClusterPrefix = "cfs:"

// SplitExisting returns the longest prefix of a local path that exists, absolute and without
// symbolic links, and the rest of the path.
func SplitExisting(name string) (existing, missing string) {
	if !filepath.IsAbs(name) {
		dir, _ := unix.Getwd() // If the working directory is gone, the path is in no mount.
		if dir == "" {
			return "/", name
		}
		name = dir + "/" + name
	}
	for name = strings.TrimRight(name, "/"); name != ""; {
		if resolved, err := filepath.EvalSymlinks(name); err == nil {
			return resolved, missing
		}
		dir, base := filepath.Split(name)
		name, missing = strings.TrimRight(dir, "/"), path.Join(base, missing)
	}
	return "/", missing
}
