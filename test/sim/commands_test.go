package sim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

// commands are what an administrator does while faults occur. Any of them may fail or be refused.
var commands = map[string]func(*site, context.Context, *rand.Rand) error{
	"snapshot":          (*site).snapshot,
	"backup":            (*site).backUp,
	"quota":             (*site).setQuota,
	"user quota":        (*site).setOwnerQuota,
	"replace device":    (*site).replaceDevice,
	"change voters":     (*site).changeVoters,
	"pause replication": (*site).pauseReplication,
	"switch policies":   (*site).switchPolicies,
	"maintenance": func(s *site, ctx context.Context, rng *rand.Rand) error {
		_, err := s.Admin.SetMaintenance(ctx, s.anyServer(rng).Config.NodeID, pick(rng, 0, 8*time.Second), admin.Options{Force: rng.IntN(4) == 0})
		return err
	},
	"rotate key": func(s *site, ctx context.Context, _ *rand.Rand) error {
		_, err := s.Admin.RotateKey(ctx, admin.Options{})
		return err
	},
}

func (s *site) startCommands(ctx context.Context) {
	if len(s.Commands) == 0 {
		return
	}
	s.repeat(ctx, 2*time.Second, func(ctx context.Context, rng *rand.Rand) {
		name := pick(rng, s.Commands...)
		s.world.Log.Info("COMMAND "+name, "at", s.name, "err", commands[name](s, ctx, rng))
	})
}

// snapshot records the content of a new snapshot, or deletes an old one.
func (s *site) snapshot(ctx context.Context, rng *rand.Rand) error {
	if len(s.snapshots) > rng.IntN(3) {
		name := pick(rng, names(s.snapshots)...)
		delete(s.snapshots, name)
		_, err := s.Admin.DeleteSnapshot(ctx, "/", name)
		return err
	}
	name := fmt.Sprint("s", rng.Uint32())
	if _, err := s.Admin.CreateSnapshot(ctx, "/", name); err != nil {
		return err
	}
	content, err := s.steady[0].readTree(ctx, "/.snapshots/"+name)
	if err == nil {
		s.snapshots[name] = content
	}
	return err
}

// checkSnapshots checks that no snapshot has changed.
func (s *site) checkSnapshots(m *mount) {
	for _, name := range names(s.snapshots) {
		now, err := m.readTree(within(settleTimeout), "/.snapshots/"+name)
		s.must(err)
		if diff := s.snapshots[name].diff(now); diff != "" {
			s.violated("snapshot %s of site %s has changed:%s", name, s.name, diff)
		}
	}
}

// releaseSpace deletes the snapshots and backups, which may keep a site full. That includes the
// snapshots of other directories, because each retains the data of its whole volume.
func (s *site) releaseSpace() {
	ctx := within(settleTimeout)
	s.checkSnapshots(s.steady[1])
	clear(s.snapshots)
	snapshots, err := s.Admin.Snapshots(ctx, "")
	s.must(err)
	for _, snapshot := range snapshots {
		if strings.HasPrefix(snapshot.Name, beforeSyncPrefix) {
			continue // Replication must delete it.
		}
		_, err := s.Admin.DeleteSnapshot(ctx, snapshot.Path, snapshot.Name)
		s.must(err)
	}
	s.removeBackups(ctx)
}

func (s *site) removeBackups(ctx context.Context) {
	s.backup = nil
	backups, err := s.Admin.Backups(ctx)
	s.must(err)
	for _, b := range backups {
		s.must(s.Admin.RemoveBackup(ctx, b.ID))
	}
}

func (s *site) backUp(ctx context.Context, rng *rand.Rand) error {
	file, err := s.Admin.CreateBackup(ctx, fmt.Sprint(s.AdminHost.Dir, "/backup-", rng.Uint32()), admin.BackupOptions{})
	if err == nil {
		s.backup = &restorePoint{file.Path, maps.Clone(s.snapshots)}
	}
	return err
}

// setQuota makes a workload's directory a volume, or changes its quota.
func (s *site) setQuota(ctx context.Context, rng *rand.Rand) error {
	dir := pick(rng, "/objects", "/scramble", "/regions-"+s.name)
	if s.has("clones") && rng.IntN(4) == 0 {
		dir = "/clones"
	}
	quota := cfs.Quota{Bytes: pick[uint64](rng, 0, 256<<10, 2<<20), Inodes: pick[uint64](rng, 0, 10)}
	_, err := s.Admin.CreateVolume(ctx, dir, quota, admin.Options{})
	if err != nil {
		_, err = s.Admin.SetQuota(ctx, dir, quota)
	}
	return err
}

// replaceDevice adds a device to a server and drains its first one.
func (s *site) replaceDevice(ctx context.Context, rng *rand.Rand) error {
	v := pick(rng, s.Servers...)
	path, err := v.AddDevice()
	if err != nil {
		return err
	}
	_, err = s.Admin.ReplaceDevice(ctx, firstDevice(v), path, admin.Options{})
	return err
}

// changeVoters lets the server that is not a voter replace one that is.
func (s *site) changeVoters(ctx context.Context, rng *rand.Rand) error {
	status, err := s.Admin.Status(ctx)
	if err != nil {
		return err
	}
	for _, n := range status.Nodes {
		if !n.Voter {
			_, err = s.Admin.ReplaceVoter(ctx, pick(rng, status.Nodes...).ID, n.ID, admin.Options{})
			return err
		}
	}
	_, err = s.Admin.RemoveVoter(ctx, pick(rng, s.Servers...).Config.NodeID, admin.Options{})
	return err
}

func (s *site) pauseReplication(ctx context.Context, rng *rand.Rand) (err error) {
	if rng.IntN(3) == 0 {
		_, err = s.Admin.PauseReplication(ctx)
	} else {
		_, err = s.Admin.ResumeReplication(ctx, false)
	}
	return err
}
