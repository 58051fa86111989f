package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// SpaceAction is a way to free space. Its sizes are file data without parity, like those of df.
type SpaceAction struct {
	Kind      string `json:"kind" enum:"remainder,pending,dead,replication,open,backups,snapshots"`
	Holder    string `json:"holder"` // for people, such as "3 snapshots of /home"
	HeldBytes uint64 `json:"held_bytes"`
	// FreesBytes is the part that this action alone frees. The rest is freed when other snapshots and
	// metadata backups have released it too, or when its packs have been repacked.
	FreesBytes uint64 `json:"frees_bytes"`
	Step       string `json:"step"` // sentences for people, with commands in double quotes

	// advisable is set if the status may recommend the action.
	advisable bool
}

// Anonymous returns the action without the names of directories and snapshots.
func (a SpaceAction) Anonymous() SpaceAction {
	if a.Kind == spaceSnapshots {
		a.Holder, a.Step = "the snapshots of one directory", `An administrator finds them with "cfs admin space".`
	}
	return a
}

const (
	stepAwaitDeletes = "Wait: the cluster frees it in the background."
	stepAwaitRepack  = "The cluster repacks stripes with many dead bytes in the background, so it may free less."
	stepCatchUp      = `Let the other site catch up: see "cfs admin replication status".`
	stepCloseFiles   = `Close the files, or stop their programs. "cfs admin sessions" lists the clients.`
	stepSafety       = `They may have the only copy of some files. Check "cfs admin replication status" before you delete them.`
)

// spaceHolders is a census, and the snapshots and backups that exist now.
type spaceHolders struct {
	census *wirepb.Census // nil if there is none yet
	// snapshots has those of each of the census's sets, oldest first.
	snapshots [][]Snapshot
	backups   []Backup
	// keepBackups is the reason why no backup should be removed now, or "".
	keepBackups string
}

func (c *Client) spaceHolders(ctx context.Context, census *wirepb.Census) (*spaceHolders, error) {
	backups, err := c.Backups(ctx)
	if err != nil {
		return nil, err
	}
	holders := &spaceHolders{census: census, backups: backups}
	for _, set := range census.GetSets() {
		all, err := c.readSnapshots(ctx, cfs.Ino(set.Dir))
		if err != nil {
			return nil, err
		}
		all = slices.DeleteFunc(all, func(s Snapshot) bool { return cfs.IsReplicationSchedule(s.Schedule) != set.Safety })
		holders.snapshots = append(holders.snapshots, sortedBy(all, func(s Snapshot) uint64 { return s.ID }))
	}
	return holders, nil
}

// keepBackupsBecause returns why an older metadata backup may be needed, or "".
func keepBackupsBecause(v *survey, h *Health) string {
	switch {
	case v.Map.Settings.ReclaimHeld:
		return "reclaim is held"
	case v.loss.level != lostNothing:
		return "data is lost"
	case h.UnreadableGroups+h.DoubtfulGroups > 0:
		return "data is unreadable"
	}
	return ""
}

// addActions sets Actions and ScheduledBackupBytes.
func (a *SpaceAccount) addActions(v *survey, holders *spaceHolders, devices deviceSums) {
	add := func(action SpaceAction) {
		if action.HeldBytes > 0 {
			a.Actions = append(a.Actions, action)
		}
	}
	c := holders.census
	add(remainderAction(v, devices))
	add(newAction(spacePending, "pending deletes", c.GetPending(), stepAwaitDeletes))
	dead := newAction(spaceDead, "dead parts of packs", c.GetDead(), stepAwaitRepack)
	dead.advisable = false // Repacking needs free space itself.
	add(dead)
	add(newAction(spaceReplication, "the replication backlog", c.GetOutbox(), stepCatchUp))
	add(newAction(spaceOpen, "deleted files that are open", c.GetOpen(), stepCloseFiles))
	add(holders.backupAction())
	for _, safety := range []bool{false, true} {
		for i, set := range c.GetSets() {
			if set.Safety == safety {
				add(snapshotAction(set, holders.snapshots[i]))
			}
		}
	}
	a.ScheduledBackupBytes = holders.scheduledBytes()
}

func newAction(kind, holder string, h *wirepb.Holding, step string) SpaceAction {
	return SpaceAction{Kind: kind, Holder: holder, HeldBytes: h.GetBytes(), FreesBytes: h.GetFreed(), Step: step, advisable: true}
}

// remainderAction covers the shards that no stripe accounts for now.
func remainderAction(v *survey, devices deviceSums) SpaceAction {
	var raw uint64
	if devices.known {
		raw = devices.shards
	}
	for _, use := range v.Usage {
		raw -= min(raw, use.RawBytes)
	}
	bytes, step := layout.Target(v.Map).DataBytes(raw), "Wait: the devices delete them in the background, unless they are being written or moved."
	stopped := func(d *wirepb.DeviceInfo) bool { return d.ReclaimStoppedBytes > 0 }
	for _, server := range v.servers {
		if slices.ContainsFunc(server.Reply.GetDevices(), stopped) {
			step = `Reclaim has stopped: see "cfs admin device reclaim --help".`
		}
	}
	if v.Map.Settings.ReclaimHeld {
		step = `Reclaim is held: run "cfs admin fsck" when all servers are up.`
	}
	return newAction(spaceRemainder, "unreferenced shards", &wirepb.Holding{Bytes: bytes, Freed: bytes}, step)
}

// backupAction replaces the backups that retain freed data. It needs no census.
func (s *spaceHolders) backupAction() SpaceAction {
	var held uint64
	newest := -1 // the last one that retains any
	for i, b := range s.backups {
		if held += b.HeldBytes; b.HeldBytes > 0 {
			newest = i
		}
	}
	if newest < 0 {
		return SpaceAction{}
	}
	a := SpaceAction{Kind: spaceBackups, Holder: units.Count(newest+1, "metadata backup"), HeldBytes: held, FreesBytes: held}
	if s.keepBackups != "" {
		a.Step = fmt.Sprintf("Keep the backups while %s: a restore may need them.", s.keepBackups)
		return a
	}
	remove := fmt.Sprintf(`"cfs admin backup remove %d --older"`, s.backups[newest].ID)
	a.advisable, a.Step = true, fmt.Sprintf("A newer backup exists, so run %s.", remove)
	if !slices.ContainsFunc(s.backups[newest+1:], Backup.isComplete) {
		a.Step = fmt.Sprintf(`Take a new one with "cfs admin backup --out FILE", then run %s.`, remove)
		if slices.ContainsFunc(s.backups, func(b Backup) bool { return b.Scheduled }) {
			a.Step += " Remove the new one after the next scheduled backup."
		}
	}
	return a
}

// scheduledBytes returns SpaceAccount.ScheduledBackupBytes.
func (s *spaceHolders) scheduledBytes() uint64 {
	if s.keepBackups != "" {
		return 0
	}
	// A manual backup may also retain what the later ones do, which only the census shows.
	var certain, held uint64
	manual := false
	for _, b := range s.backups {
		if !b.Scheduled {
			manual = true
		} else if held += b.HeldBytes; !manual {
			certain = held
		}
	}
	return max(certain, min(held, s.census.GetBackups().GetFreed()))
}

// snapshotAction deletes the remaining snapshots of a set.
func snapshotAction(set *wirepb.SnapshotHolding, snapshots []Snapshot) SpaceAction {
	if len(snapshots) == 0 {
		return SpaceAction{}
	}
	if set.Safety {
		return newAction(spaceSnapshots, units.Count(len(snapshots), "safety snapshot")+" of replication", set.Holding, stepSafety)
	}
	dir, name := printable.ShellWord(snapshots[0].Path), printable.ShellWord(snapshots[0].Name)
	if strings.HasPrefix(snapshots[0].Name, "-") {
		name = "-- " + name
	}
	step := `Delete it with "cfs admin snapshot delete %s %s".`
	if len(snapshots) > 1 {
		step = `Delete as many as needed, the oldest with "cfs admin snapshot delete %s %s".`
	}
	if set.Holding.GetFreed() < set.Holding.GetBytes() {
		step += " Other snapshots, backups or packs hold some of it too, and are listed afterwards."
	}
	return newAction(spaceSnapshots, units.Count(len(snapshots), "snapshot")+" of "+dir, set.Holding, fmt.Sprintf(step, dir, name))
}
