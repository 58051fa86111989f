// Package testnode runs a real one-server cluster inside a test or an example. Its functions panic
// on errors, because an example has no testing.T.
package testnode

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/node"
)

const (
	deviceBytes  = 64 << 20
	segmentBytes = 1 << 20
	timeout      = 2 * time.Minute
)

// Cluster is a running cluster named "example", without TLS.
type Cluster struct {
	Addr string
	// Admin is connected to the cluster, and polls quickly.
	Admin *admin.Client

	dir    string
	server *node.Node
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// Start starts a server with two devices, and waits until the cluster is healthy.
func Start() *Cluster {
	dir, err := os.MkdirTemp("", "cfs")
	check(err)
	c := &Cluster{dir: dir}
	config := node.Config{
		ClusterID: "example", NodeID: 1, Listen: "127.0.0.1:0", DataDir: filepath.Join(dir, "data"),
		Devices: []string{c.NewDevice("a"), c.NewDevice("b")}, SegmentBytes: segmentBytes, RaftSegmentBytes: segmentBytes,
	}
	c.server, err = node.Start(context.Background(), config)
	check(err)
	c.Addr = c.server.Addr()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	const interval = 10 * time.Millisecond
	c.Admin, err = admin.Dial(ctx, admin.Config{
		Servers: []string{c.Addr}, Timeout: timeout, PollInterval: interval, SettleTime: interval, JobStartTimeout: interval,
	})
	check(err)
	for ; ; time.Sleep(interval) {
		s, err := c.Admin.Status(ctx)
		check(err)
		if s.Health.State == admin.Healthy && len(s.Devices) == 2 && s.Layout.SurvivesDevices > 0 {
			return c
		}
	}
}

// NewDevice creates a blank device file and returns its path.
func (c *Cluster) NewDevice(name string) string {
	path := filepath.Join(c.dir, name)
	check(os.WriteFile(path, nil, 0o600))
	check(os.Truncate(path, deviceBytes))
	return path
}

// Mkdir creates directories in the root, in order, and commits them.
func (c *Cluster) Mkdir(names ...string) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	fs, err := client.New(ctx, client.Config{Servers: []string{c.Addr}})
	check(err)
	for _, name := range names {
		_, err := fs.Create(ctx, cfs.Cred{}, cfs.RootIno, name, 0o040755, 0, "", true)
		check(err)
	}
	check(fs.SyncDir(ctx, cfs.RootIno))
	check(fs.Close(ctx))
}

// Stop stops the server and deletes its files.
func (c *Cluster) Stop() {
	check(c.Admin.Close())
	check(c.server.Close())
	check(os.RemoveAll(c.dir))
}
