package perf

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

// peerMounts is the benchmark's directory in one file system.
type peerMounts struct {
	name  string
	roots []string // the directory on each mount
	dirs  int      // the number of calls of newDir
}

// peerDir is the directory of one pass.
type peerDir struct {
	path   string
	others []string // path on the other mounts
	round  int
}

func (d *peerDir) join(name string) string { return filepath.Join(d.path, name) }

// withSecond returns d with others[i] as its second mount.
func (d *peerDir) withSecond(i int) *peerDir {
	return &peerDir{d.path, slices.Concat(d.others[i:], d.others[:i]), d.round}
}

// newDir returns a directory for the caller to create. Its name is new, because another mount may
// have cached an old one.
func (p *peerMounts) newDir(prefix string, round int) *peerDir {
	p.dirs++
	var paths []string
	for _, root := range p.roots {
		paths = append(paths, filepath.Join(root, fmt.Sprint(prefix, "-", p.dirs)))
	}
	return &peerDir{paths[0], paths[1:], round}
}

// markerDir returns the directory in which sync creates files on a mount. Mounts that shared one
// would contend for it.
func (p *peerMounts) markerDir(mount int) string {
	return filepath.Join(p.roots[mount], fmt.Sprint("sync-", mount))
}

// addMount adds the benchmark's directory as one more mount shows it.
func (p *peerMounts) addMount(root string) error {
	p.roots = append(p.roots, root)
	return os.Mkdir(p.markerDir(len(p.roots)-1), 0o755)
}

// sync commits the changes of the first mount, or of all mounts.
func (p *peerMounts) sync(all bool) error {
	mounts := 1
	if all {
		mounts = len(p.roots)
	}
	err := benchutil.Parallel(mounts, func(i int, _ *atomic.Bool) error {
		// Most kernels do not pass syncfs(2) to a FUSE daemon. A mount that delays its commits keeps
		// their order, so the fsync of a new file waits for all earlier names and closed files.
		f, err := os.CreateTemp(p.markerDir(i), "")
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd()))), f.Close())
	})
	if err != nil {
		return cfs.E("sync "+p.name, cfs.KindOf(err), err)
	}
	return nil
}
