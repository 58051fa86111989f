package demo

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

// downTimeout is how long Down waits for the mounts before it kills their daemons.
const downTimeout = 3 * time.Second

// Up starts a cluster that outlives this process, mounts it at MountName in its directory, and
// writes the file "env" there. It returns when the cluster is usable. If FUSE is unavailable, the
// cluster has no mount, and MountName is a regular file. A failure leaves nothing behind. With two
// sites, the gateways belong to the first.
func Up(ctx context.Context, opt Options) (err error) {
	if err := checkDir(opt); err != nil {
		return err
	}
	if opt.S3 {
		if _, err := cluster.S3Binary(opt.Binary); err != nil {
			return err
		}
	}
	var smbModule string
	if opt.SMB {
		if os.Geteuid() != 0 {
			return cfs.Errorf("--with smb", cfs.Permission, "Samba needs root")
		}
		if smbModule, err = cluster.SMBModule(ctx, opt.Binary); err != nil {
			return err
		}
	}
	// cluster.Start would create private parents. It also reports why this fails.
	_ = os.MkdirAll(filepath.Dir(filepath.Clean(opt.Dir)), 0o755)
	s, err := startSites(ctx, opt)
	if err != nil {
		return err
	}
	if err := setUp(ctx, s, opt, smbModule); err != nil {
		return errors.Join(err, destroy(s))
	}
	return nil
}

// setUp adds the mounts and gateways to running sites, and prints how to use them.
func setUp(ctx context.Context, s *cluster.Sites, opt Options, smbModule string) error {
	shared := []string{"/"}
	if opt.S3 {
		shared = append(shared, "/"+s3Name)
	}
	if err := grantAccess(ctx, s, opt, shared...); err != nil {
		return err
	}
	if s.B != nil {
		// Users can write to site B only after the new modes have arrived.
		if err := s.Drain(ctx, cluster.DefaultStartTimeout); err != nil {
			return err
		}
	}
	c := s.A
	noMount, err := mountSites(ctx, s)
	if noMount != "" && opt.SMB {
		return cfs.Errorf("--with smb", cfs.Unsupported, "Samba needs a mount, but %s", noMount)
	}
	if err == nil && opt.NFS {
		_, err = startNFS(ctx, c)
	}
	if err == nil && opt.S3 {
		err = startS3(ctx, c)
	}
	if err == nil && opt.SMB {
		err = startSMB(ctx, c, c.MountOf(MountName), smbModule)
	}
	if err == nil && opt.Mgmt {
		err = startMgmt(ctx, c)
	}
	if err == nil {
		err = publish(ctx, s, opt.TLS)
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(opt.Out, "cluster %s: %d nodes of %d devices\n%s", c.ClusterID(), opt.Nodes, opt.Devices, instructions(s, opt.Binary, noMount))
	return nil
}

// Kill ends a node of the cluster in dir with SIGKILL.
func Kill(dir string, nodeID int, logger *slog.Logger) error {
	c, err := cluster.Load(dir, logger)
	if err != nil {
		return err
	}
	return c.Kill(nodeID)
}

// Restart starts a dead node of the cluster in dir and returns when the cluster is usable with it.
func Restart(ctx context.Context, dir string, nodeID int, logger *slog.Logger) error {
	c, err := cluster.Load(dir, logger)
	if err != nil {
		return err
	}
	return c.Restart(ctx, nodeID)
}

// Lose removes a device file of a node of the cluster in dir: a node that has it open goes on with it
// until it ends.
func Lose(dir string, nodeID, slot int, logger *slog.Logger) error {
	c, err := cluster.Load(dir, logger)
	if err != nil {
		return err
	}
	return c.LoseDevice(cluster.DevicePlace{Node: nodeID, Slot: slot})
}

// Remount unmounts the cluster in dir and mounts it again: nothing is cached then.
func Remount(ctx context.Context, dir string, logger *slog.Logger) error {
	c, err := cluster.Load(dir, logger)
	if err != nil {
		return err
	}
	m := c.MountOf(MountName)
	if m == nil {
		return cfs.Errorf("remount", cfs.NotFound, "the cluster in %s has no mount %s", dir, MountName)
	}
	if s := c.SMBServer(smbName); s != nil { // Its connections keep the mount busy.
		s.Stop()
		return errors.Join(m.Remount(ctx), s.Start(ctx))
	}
	return m.Remount(ctx)
}

// Down stops and removes the cluster that was started in dir, and its second site if it has one.
func Down(ctx context.Context, dir string, logger *slog.Logger) error {
	s, err := cluster.LoadSites(dir, logger)
	if err != nil {
		return err
	}
	// The data is about to be deleted, so a mount that cannot commit it is no reason to wait.
	ctx, cancel := context.WithTimeout(ctx, downTimeout)
	defer cancel()
	if err := s.Stop(ctx); err != nil && logger != nil {
		logger.Warn("the cluster did not stop cleanly", "err", err)
	}
	return destroy(s)
}
