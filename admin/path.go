package admin

import (
	"context"
	"errors"
	"path"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// Cluster returns the cluster's name, and the identity that tells it from another of that name.
func (c *Client) Cluster(ctx context.Context) (name string, identity cfs.UUID, err error) {
	m, err := c.conn().BriefMap(ctx)
	if err != nil {
		return "", cfs.UUID{}, err
	}
	return m.ClusterID, m.Identity, nil
}

// Lookup returns the attributes of the inode at an absolute path in the cluster. It does not follow
// symbolic links.
func (c *Client) Lookup(ctx context.Context, name string) (cfs.Attr, error) {
	if !path.IsAbs(name) {
		return cfs.Attr{}, cfs.Errorf("", cfs.Usage, "invalid path %q: want an absolute path in the cluster", name)
	}
	name = path.Clean(name)
	if name == "/" {
		a, err := c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: cfs.RootIno})
		if err != nil {
			return cfs.Attr{}, err
		}
		return a.Attr, nil
	}
	attr, walked := cfs.Attr{Ino: cfs.RootIno, Mode: cfs.ModeDir}, ""
	for part := range strings.SplitSeq(name[1:], "/") {
		if err := checkDir(walked, &attr); err != nil {
			return cfs.Attr{}, err
		}
		if !cfs.ValidName(part) {
			return cfs.Attr{}, cfs.Errorf("", cfs.Usage, "invalid path %q: a name is longer than %d bytes or contains NUL", name, cfs.MaxName)
		}
		walked += "/" + part
		a, err := c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryLookup, Dir: attr.Ino, Name: part})
		if errors.Is(err, cfs.NotFound) || errors.Is(err, cfs.Stale) {
			return cfs.Attr{}, cfs.Errorf("", cfs.NotFound, "%q does not exist in the cluster", walked)
		}
		if err != nil {
			return cfs.Attr{}, err
		}
		attr = a.Attr
	}
	return attr, nil
}

// Xattr returns an extended attribute of an inode. If there is none of that name, the error is of
// kind cfs.NoAttr.
func (c *Client) Xattr(ctx context.Context, ino cfs.Ino, name string) ([]byte, error) {
	a, err := c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryGetXattr, Ino: ino, Name: name})
	if err != nil {
		return nil, err
	}
	return a.Value, nil
}

func checkDir(name string, a *cfs.Attr) error {
	switch {
	case a.Mode&cfs.ModeType == cfs.ModeSymlink:
		return cfs.Errorf("", cfs.NotDir, "%q is a symbolic link: give the path of its target", name)
	case !a.IsDir():
		return cfs.Errorf("", cfs.NotDir, "%q is not a directory", name)
	}
	return nil
}

// liveDir returns the directory at a path outside snapshots, once the cluster supports volumes.
func (c *Client) liveDir(ctx context.Context, name string) (cfs.Attr, error) {
	if err := c.awaitVolumes(ctx); err != nil {
		return cfs.Attr{}, err
	}
	a, err := c.Lookup(ctx, name)
	switch {
	case err != nil:
		return a, err
	case a.Ino.IsSnapshot():
		return a, cfs.Errorf("", cfs.ReadOnly, "%q is inside %s: give the path of the live directory", name, cfs.SnapshotsDirName)
	}
	return a, checkDir(name, &a)
}

// isBelow reports whether a clean absolute path is dir or lies inside it.
func isBelow(name, dir string) bool {
	return name == dir || strings.HasPrefix(name, strings.TrimSuffix(dir, "/")+"/")
}
