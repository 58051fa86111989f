package demo

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

// startSites starts the clusters of Up, and pairs them if there are two.
func startSites(ctx context.Context, opt Options) (*cluster.Sites, error) {
	spec := opt.spec(opt.Dir)
	spec.Detach = true
	if !opt.TwoSites {
		c, err := cluster.Start(ctx, spec)
		return &cluster.Sites{A: c}, err
	}
	s, err := cluster.StartSites(ctx, cluster.SitesSpec{A: spec, B: spec})
	if err != nil {
		return nil, err
	}
	if err := s.Pair(ctx); err != nil {
		return nil, errors.Join(err, s.Destroy())
	}
	return s, nil
}

// clustersOf returns the one or two clusters of s.
func clustersOf(s *cluster.Sites) []*cluster.Cluster {
	if s.B == nil {
		return []*cluster.Cluster{s.A}
	}
	return []*cluster.Cluster{s.A, s.B}
}

// mountSites mounts each site. If FUSE is unavailable, it writes placeholders and returns why.
func mountSites(ctx context.Context, s *cluster.Sites) (noMount string, err error) {
	noMount, err = whyNoMount(s.A.Dir())
	if err != nil {
		return "", err
	}
	for _, c := range clustersOf(s) {
		if noMount == "" {
			_, err = c.Mount(ctx, MountName)
		} else {
			err = writePlaceholder(c)
		}
		if err != nil {
			return "", err
		}
	}
	return noMount, nil
}

// enrolAdmin stores an administrator's certificate in dir. With two sites, it stores one for each
// in a subdirectory, and commands choose by the servers that they are given.
func enrolAdmin(ctx context.Context, s *cluster.Sites, dir string) error {
	if s.B == nil {
		return s.A.Enrol(ctx, cfs.RoleAdmin, dir)
	}
	return errors.Join(
		s.A.Enrol(ctx, cfs.RoleAdmin, filepath.Join(dir, s.A.ClusterID())),
		s.B.Enrol(ctx, cfs.RoleAdmin, filepath.Join(dir, s.B.ClusterID())))
}
