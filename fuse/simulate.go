package fuse

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/fusehost"
)

// Simulate is like Mount, but serves a model of the kernel. It is for this module's simulator.
func Simulate(cfg Config, k fusehost.Kernel) error {
	if cfg.Cache != nil {
		return cfs.Errorf("simulate a mount", cfs.Unsupported, "a cache directory needs a real kernel")
	}
	s, err := newServer(&cfg, clientBackend(cfg.Client))
	if err != nil {
		return err
	}
	fs := s.fs
	fs.threads, fs.foreignProc = k, false
	fs.Connect(kernel.ModelConn(k, cfg.Root))
	k.Connect(fs, func() { close(fs.stop) })
	return nil
}
