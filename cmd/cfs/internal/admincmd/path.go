package admincmd

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/mountspec"
	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/mountinfo"
)

const pathHelp = `

PATH is a path in the cluster, or a path inside a local mount of the cluster. If it could be
both, write cfs:/PATH for the first, or a relative path for the second.`

// clusterPath returns the path in the cluster that a PATH argument names. It returns an error
// instead of choosing between two directories.
func (r *adminRun) clusterPath(arg string) (string, error) {
	if rest, ok := strings.CutPrefix(arg, mountspec.ClusterPrefix+"/"); ok {
		return path.Clean("/" + rest), nil
	}
	if arg == "" {
		return "", cli.Usage("PATH", "the path is empty")
	}
	existing, missing := mountspec.SplitExisting(arg)
	m, rel, found, err := mountinfo.Containing(existing)
	switch {
	case err != nil:
		return "", err
	case (!found || !m.IsClaudeFS()) && path.IsAbs(arg):
		return path.Clean(arg), nil
	case !found || !m.IsClaudeFS():
		return "", cli.Usage("PATH", "%q is not inside a ClaudeFS mount: give an absolute path in the cluster", arg)
	}
	if err := r.checkMountsCluster(arg, existing, m); err != nil {
		return "", err
	}
	inCluster, err := r.matchingPath(existing, m, rel)
	if err != nil {
		return "", err
	}
	inCluster = path.Join(inCluster, missing)
	if literal := path.Clean(arg); path.IsAbs(literal) && literal != inCluster {
		// A command may create the last component, so an existing parent is a second meaning too.
		if parent := path.Dir(literal); parent != "/" && literal != m.Point {
			literal = parent
		}
		if _, err := r.Lookup(r.ctx, literal); err == nil {
			return "", cli.Usage("PATH", "%q is ambiguous: write %q for the path in the local mount, or %q for the path in the cluster",
				arg, mountspec.ClusterPrefix+inCluster, mountspec.ClusterPrefix+path.Clean(arg))
		} else if k := cfs.KindOf(err); k != cfs.NotFound && k != cfs.NotDir {
			return "", err
		}
	}
	return inCluster, nil
}

// otherPathAdvice ends the refusal of a path in a mount.
const otherPathAdvice = "check --server, or write " + mountspec.ClusterPrefix + "/PATH for a path in the cluster"

// checkMountsCluster returns an error unless the mount of a local path says that it belongs to this
// cluster. Comparing files would not do, because paired sites have the same ones.
func (r *adminRun) checkMountsCluster(arg, existing string, m mountinfo.Mount) error {
	info, err := describeMount(existing, m.Point)
	if err != nil {
		return cfs.Errorf("", cfs.Unavailable, "cannot ask the mount of %q for its cluster (%v): write %s/PATH for a path in the cluster",
			arg, err, mountspec.ClusterPrefix)
	}
	name, identity, err := r.Cluster(r.ctx)
	if err == nil && info.FSID != mountctl.FSID(name, identity) {
		return cfs.Errorf("", cfs.WrongCluster, "%q is in a mount of %s, which is another cluster than %q: %s", arg, m.Source, name, otherPathAdvice)
	}
	return err
}

// describeMount asks through the nearest directory, from local up to its mount point, that the
// caller may read.
func describeMount(local, point string) (mountctl.Info, error) {
	dir, err := os.OpenFile(local, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil && len(local) > len(point) {
		return describeMount(path.Dir(local), point)
	}
	if err != nil {
		return mountctl.Info{}, err
	}
	defer dir.Close()
	return mountctl.ReadInfo(dir)
}

// matchingPath returns the path in the cluster of an existing file, which is at rel in a mount. The
// error is of kind cfs.WrongCluster if the cluster has another file there, as after a rename of the
// mount's root.
func (r *adminRun) matchingPath(existing string, m mountinfo.Mount, rel string) (string, error) {
	_, exported, err := mountspec.ParseSource(m.Source)
	if err != nil {
		return "", err
	}
	inCluster := path.Join("/", exported, m.Root, rel)
	same, err := r.isSameFile(existing, inCluster)
	if err == nil && !same {
		err = cfs.Errorf("", cfs.WrongCluster, "%q is in a mount of %s, and does not match %q in this cluster: %s", existing, m.Source, inCluster, otherPathAdvice)
	}
	return inCluster, err
}

// optionalPath returns the cluster path of the first argument, or fallback if there is none.
func (r *adminRun) optionalPath(fallback string) (string, error) {
	if len(r.args) == 0 {
		return fallback, nil
	}
	return r.clusterPath(r.args[0])
}

// isSameFile reports whether a local path and a path in the cluster lead to the same inode. Inode
// numbers repeat between clusters, so it also compares the birth time, or else the ctime.
func (r *adminRun) isSameFile(local, inCluster string) (bool, error) {
	a, err := r.Lookup(r.ctx, inCluster)
	if errors.Is(err, cfs.NotFound) || errors.Is(err, cfs.NotDir) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, local, unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &st); err != nil {
		return false, &fs.PathError{Op: "stat", Path: local, Err: err}
	}
	got, want := st.Ctime, a.CtimeNS
	if st.Mask&unix.STATX_BTIME != 0 && a.BtimeNS != 0 {
		got, want = st.Btime, a.BtimeNS
	}
	// The root of a mount has inode number 1, whichever directory it is.
	return (st.Ino == uint64(a.Ino) || st.Ino == uint64(cfs.RootIno)) && got.Sec*1e9+int64(got.Nsec) == want, nil
}
