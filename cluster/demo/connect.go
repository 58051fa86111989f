package demo

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/sdk"
)

const (
	// sdkIdentityDir holds the SDK client's certificate, in the demo's directory.
	sdkIdentityDir = "sdk.identity"
	// dialTimeout bounds the SDK's attempts to connect.
	dialTimeout = time.Minute
)

// chooseFrontEnd decides between a mount and the SDK.
func (d *demo) chooseFrontEnd() (err error) {
	// The steps on a mount use passthrough and eBPF, which need root.
	d.noMount = "not running as root"
	if os.Geteuid() == 0 {
		d.noMount, err = whyNoMount(d.dir)
	}
	if d.opt.Keep && d.noMount != "" {
		return cfs.Errorf("--keep", cfs.Permission, `cannot leave the cluster mounted: %s; use "cfs demo up" instead`, d.noMount)
	}
	return err
}

// connect mounts the cluster, or connects an SDK client if the demo cannot mount.
func (d *demo) connect(ctx context.Context) (err error) {
	if d.noMount == "" {
		d.files, d.point = osFS{}, filepath.Join(d.dir, MountName)
		d.mount, err = d.cl.Mount(ctx, MountName)
		return err
	}
	// The client acts as user 0, who owns the root directory, and buffers changes as a mount does.
	cfg := sdk.Config{
		Servers: d.cl.Addrs(), DisableTLS: !d.opt.TLS, Logger: d.opt.Logger,
		User: &sdk.User{Umask: umask()}, WriteBehind: true,
	}
	if d.opt.TLS {
		cfg.IdentityDir = filepath.Join(d.dir, sdkIdentityDir)
		if _, err := os.Stat(cfg.IdentityDir); err != nil {
			if err := d.cl.Enrol(ctx, cfs.RoleClient, cfg.IdentityDir); err != nil {
				return err
			}
		}
	}
	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	if d.client, err = sdk.Dial(dialing, cfg); err != nil {
		return err
	}
	d.files, d.point = sdkFS{ctx, d.client}, "/"
	return nil
}

// remount replaces the mount or the SDK client, which empties its caches.
func (d *demo) remount(ctx context.Context) error {
	if d.mount != nil {
		return d.mount.Remount(ctx)
	}
	if err := d.closeClient(ctx); err != nil {
		return err
	}
	return d.connect(ctx)
}

// closeClient closes the SDK client, if there is one.
func (d *demo) closeClient(ctx context.Context) error {
	c := d.client
	if c == nil {
		return nil
	}
	d.client = nil
	return c.Close(ctx)
}

// frontEnd names what the workloads use.
func (d *demo) frontEnd() string {
	if d.noMount != "" {
		return "the SDK"
	}
	return "a FUSE mount"
}
