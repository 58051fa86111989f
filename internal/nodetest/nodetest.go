// Package nodetest runs a single-node cluster inside a test process, for the tests of packages that
// need a real server but no faults.
package nodetest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/claudefs/claudefs/node"
)

const (
	devices      = 3
	deviceBytes  = 128 << 20
	segmentBytes = 4 << 20
)

// Server is a running node.
type Server struct {
	*node.Node
	Dir string // holds the device files and, in "data", the data directory
}

// Start starts a node on a loopback port, in a new temporary directory.
func Start(ctx context.Context, tls bool) (_ *Server, err error) {
	dir, err := os.MkdirTemp("", "cfs-nodetest")
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	cfg := node.Config{
		ClusterID: "test", NodeID: 1, Listen: "127.0.0.1:0", DataDir: filepath.Join(dir, "data"), TLS: tls,
		SegmentBytes: segmentBytes, RaftSegmentBytes: segmentBytes,
	}
	for i := range devices {
		path := filepath.Join(dir, fmt.Sprint("device-", i))
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, deviceBytes)); err != nil {
			return nil, err
		}
		cfg.Devices = append(cfg.Devices, path)
	}
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return &Server{n, dir}, nil
}

// Close stops the node and removes its files.
func (s *Server) Close() error { return errors.Join(s.Node.Close(), os.RemoveAll(s.Dir)) }

// Main runs the tests of a package with one server without TLS, whose address it puts into the
// environment variable CFS_SERVER. Pass testing.M.Run as run.
func Main(run func() int) error {
	s, err := Start(context.Background(), false)
	if err != nil {
		return err
	}
	if err = os.Setenv("CFS_SERVER", s.Addr()); err == nil {
		run()
	}
	return errors.Join(err, s.Close())
}
