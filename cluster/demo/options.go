package demo

import (
	"io"
	"log/slog"
	"os"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

// Options is what a demo is told.
type Options struct {
	// Dir holds the cluster; a new directory below DefaultParent where empty.
	Dir             string
	Nodes           int
	Devices         int // of each node
	DeviceSizeBytes int64
	// PrewriteBytes of each device are written once before Up starts the cluster. The demo chooses itself.
	PrewriteBytes int64
	// TLS makes it a cluster with certificates.
	TLS bool
	// MountArgs are further arguments of `cfs mount`.
	MountArgs []string
	// Keep leaves the cluster mounted.
	Keep bool
	// Short takes a smaller tree and smaller files.
	Short bool
	// Binary is the path of cfs.
	Binary string
	// Out is told of each step; Terminal says that it is one.
	Out      io.Writer
	Terminal bool
	Logger   *slog.Logger
	// NFS makes Up start an NFS gateway too.
	NFS bool
	// S3 makes Up start an S3 gateway too.
	S3 bool
	// MasterKeyFile turns on encryption at rest.
	MasterKeyFile string
	// TwoSites makes Up start a second cluster in Dir/site-b and pair it with the first.
	TwoSites bool
	// Mgmt makes Up start "cfs mgmt" too. Keep always starts it.
	Mgmt bool
	// SMB makes Up start Samba too.
	SMB bool
	// Quick makes Run leave out its longest steps and use the smallest files.
	Quick bool
}

// MountName is the name of the mount point in the demo's directory.
const MountName = "mnt"

// DefaultParent is where the demo makes its directory: on the disk rather than in memory.
func DefaultParent() string {
	const disk = "/var/tmp"
	if st, err := os.Stat(disk); err == nil && st.IsDir() {
		return disk
	}
	return os.TempDir()
}

// check refuses a cluster that the demo could not break.
func (o *Options) check() error {
	if o.Nodes < 3 || o.Devices < 1 {
		return cfs.Errorf("--nodes, --devices", cfs.Usage, "the demo kills a node, so it needs at least 3 nodes with a device each, not %d with %d", o.Nodes, o.Devices)
	}
	return nil
}

// spec is the cluster that the options ask for.
func (o *Options) spec(dir string) cluster.Spec {
	return cluster.Spec{
		Dir: dir, Binary: o.Binary, Nodes: o.Nodes, Devices: o.Devices, MountArgs: o.MountArgs,
		DeviceSizeBytes: o.DeviceSizeBytes, PrewriteBytes: o.PrewriteBytes, Logger: o.Logger, TLS: o.TLS,
		MasterKeyFile: o.MasterKeyFile,
	}
}
