package testcluster

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// MustStart starts one real server of the cluster "example", whose Admin polls quickly. Like the
// other Must functions it panics on an error, because an example has no testing.T.
func MustStart() *Cluster {
	const interval = 10 * time.Millisecond
	c, err := Start(context.Background(), Options{Name: "example"})
	check(err)
	cfg := c.AdminHost.AdminConfig()
	cfg.Timeout, cfg.PollInterval, cfg.SettleTime, cfg.JobStartTimeout = timeout, interval, interval, interval
	c.Admin, err = admin.New(cfg)
	check(err)
	c.atClose(c.Admin.Close)
	return c
}

// MustClose is like Close.
func (c *Cluster) MustClose() { check(c.Close()) }

// MustAddDevice is like AddDevice.
func (h *Host) MustAddDevice() string {
	path, err := h.AddDevice()
	check(err)
	return path
}

// MustMkdir creates directories in the root, in order, and commits them.
func (c *Cluster) MustMkdir(names ...string) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	fs, err := client.New(ctx, c.AdminHost.ClientConfig(client.Config{}))
	check(err)
	for _, name := range names {
		_, err := fs.Create(ctx, cfs.Cred{}, cfs.RootIno, name, cfs.ModeDir|0o755, 0, "", true)
		check(err)
	}
	check(fs.SyncDir(ctx, cfs.RootIno))
	check(fs.Close(ctx))
}
