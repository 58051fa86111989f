package testcluster

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/node"
	"github.com/claudefs/claudefs/raftmeta"
)

// Restore stops all servers, erases their data directories, and restores a backup on the first of
// the given voters. The other servers rejoin. Reclaim is held until the caller runs fsck.
func (c *Cluster) Restore(ctx context.Context, backup string, voters []*Server) error {
	return c.rebuild(ctx, voters, func(cfg *node.Config) error {
		if err := eraseDataDir(cfg); err != nil {
			return err
		}
		_, err := node.Restore(ctx, node.RestoreConfig{
			From: backup, DataDir: cfg.DataDir, NodeID: cfg.NodeID, Devices: cfg.Devices,
			MasterKeys: cfg.MasterKeys, Logger: cfg.Logger,
		})
		return err
	})
}

// Recover is like Restore, but keeps the replica of the first voter, and continues from that.
func (c *Cluster) Recover(ctx context.Context, voters []*Server) error {
	return c.rebuild(ctx, voters, func(cfg *node.Config) error {
		survivor, err := node.OpenSurvivor(cfg.DataDir)
		if err != nil {
			return err
		}
		survivor.MasterKeys = cfg.MasterKeys
		_, err = survivor.Recover(raftmeta.RecoverOptions{}, cfg.Logger)
		return errors.Join(err, survivor.Close())
	})
}

// rebuild restarts the cluster from the data directory that prepare leaves on the first voter.
func (c *Cluster) rebuild(ctx context.Context, voters []*Server, prepare func(*node.Config) error) error {
	for _, s := range c.Servers {
		if err := s.Stop(); err != nil {
			return err
		}
		if s.Machine != nil {
			s.Machine.Restart()
		}
	}
	first := voters[0]
	if err := prepare(&first.Config); err != nil {
		return err
	}
	first.Start()
	if _, err := first.Node(ctx); err != nil {
		return err
	}
	if _, err := c.Leader(ctx); err != nil {
		return err
	}
	for _, s := range c.Servers {
		if s == first {
			continue
		}
		if err := c.rejoin(ctx, s, first); err != nil {
			return err
		}
	}
	if _, err := c.Await(ctx, allNodesUp); err != nil {
		return err
	}
	for _, s := range voters[1:] {
		if _, err := c.Admin.AddVoter(ctx, s.Config.NodeID, admin.Options{Wait: true}); err != nil {
			return err
		}
	}
	return nil
}

func allNodesUp(s *admin.Status) bool {
	return !slices.ContainsFunc(s.Nodes, func(n admin.Node) bool { return n.State != cfs.StateUp.String() })
}

// rejoin starts a server with its devices and an empty data directory.
func (c *Cluster) rejoin(ctx context.Context, s, leader *Server) (err error) {
	if err := eraseDataDir(&s.Config); err != nil {
		return err
	}
	if s.Config.Token, err = c.token(ctx, cfs.RoleStorage); err != nil {
		return err
	}
	if !slices.Contains(s.Config.Seeds, leader.Config.Listen) {
		s.Config.Seeds, s.Config.Join = nil, []string{leader.Config.Listen}
	}
	s.Start()
	_, err = s.Node(ctx)
	return err
}

// eraseDataDir first copies the list of devices to cfg, because only the data directory records
// those that were added or removed at run time.
func eraseDataDir(cfg *node.Config) error {
	text, err := hostfs.ReadFile(filepath.Join(cfg.DataDir, "node.json"))
	if err != nil {
		return err
	}
	var state struct {
		Devices []struct {
			Path string
			Left bool
		}
	}
	if err := json.Unmarshal(text, &state); err != nil {
		return err
	}
	cfg.Devices = nil
	for _, d := range state.Devices {
		if !d.Left {
			cfg.Devices = append(cfg.Devices, d.Path)
		}
	}
	return hostfs.RemoveAll(cfg.DataDir)
}
