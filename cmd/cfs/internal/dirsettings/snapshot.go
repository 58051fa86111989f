package dirsettings

import (
	"context"
	"errors"
	"fmt"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/treecopy"
)

// SnapshotCopy finds the settings for a copy out of a snapshot. A snapshot records only which
// directories were volumes. The other settings come from the live directories, if those exist.
type SnapshotCopy struct {
	dir  string              // that has the snapshot
	live map[cfs.Ino]Escaped // the volumes and the directories with schedules

	// The paths of the copy are relative to "/".
	copies map[Escaped]Escaped // by the path of the live source
	states map[Escaped]State
	former []volume // copies of volumes that no longer exist
}

// NewSnapshotCopy prepares for a copy out of a snapshot of dir.
func NewSnapshotCopy(ctx context.Context, a *admin.Client, dir string) (*SnapshotCopy, error) {
	c := &SnapshotCopy{dir: dir, live: map[cfs.Ino]Escaped{}, copies: map[Escaped]Escaped{}, states: map[Escaped]State{}}
	volumes, err := a.Volumes(ctx, dir)
	if err != nil {
		return nil, err
	}
	for _, v := range volumes {
		if rel, ok := Relative(dir, v.Path); ok {
			c.live[v.Ino] = rel
		}
	}
	schedules, err := a.Schedules(ctx, "")
	for _, s := range schedules {
		rel, ok := Relative(dir, s.Path)
		if !ok {
			continue
		}
		if attr, err := a.Lookup(ctx, s.Path); err == nil {
			c.live[attr.Ino] = rel
		} else if !errors.Is(err, cfs.NotFound) {
			return nil, err
		}
	}
	return c, err
}

// Visit is the callback for treecopy.Job.
func (c *SnapshotCopy) Visit(d treecopy.Directory) {
	to, _ := Relative("/", d.Path)
	switch from, isLive := c.live[d.Source]; {
	case isLive && d.Existing != d.Source:
		c.copies[from] = to
	case !isLive && d.WasVolume:
		c.former = append(c.former, volume{Path: to, Scratch: d.WasScratch})
	default:
		return
	}
	if c.states[to] = Kept; d.Restored {
		c.states[to] = Restored
	}
}

// Restore is like Settings.Restore, after the copy. It sets the Dir and the Dirs of the target.
func (c *SnapshotCopy) Restore(ctx context.Context, a *admin.Client, to Target) (Report, error) {
	s := new(Settings)
	if len(c.copies) > 0 {
		live, err := Read(ctx, a, c.dir)
		if err != nil {
			return Report{NotRestored: []string{}}, fmt.Errorf("restored the files, but no settings: %w", err)
		}
		s = live.moved(c.copies)
	}
	var unknown []string
	for _, former := range c.former {
		dir := Resolve("/", former.Path)
		if v, err := a.Volume(ctx, dir); err == nil && v.Path == dir {
			continue // It has been made a volume again.
		}
		s.Volumes = append(s.Volumes, former)
		unknown = append(unknown, fmt.Sprintf("any quotas and grants of the former volume %q: a snapshot does not record them", dir))
	}
	to.Dir, to.Dirs = "/", c.states
	report, err := s.Restore(ctx, a, to)
	report.NotRestored = append(report.NotRestored, unknown...)
	return report, err
}

// moved returns the settings of the directories that have a new path, with that path.
func (s *Settings) moved(paths map[Escaped]Escaped) *Settings {
	var out Settings
	for _, v := range s.Volumes {
		if v.Path = paths[v.Path]; v.Path != "" {
			out.Volumes = append(out.Volumes, v)
		}
	}
	for _, o := range s.Owners {
		if o.Path = paths[o.Path]; o.Path != "" {
			out.Owners = append(out.Owners, o)
		}
	}
	for _, c := range s.Schedules {
		if c.Path = paths[c.Path]; c.Path != "" {
			out.Schedules = append(out.Schedules, c)
		}
	}
	move := func(list []Escaped) (kept []Escaped) {
		for _, rel := range list {
			if to := paths[rel]; to != "" {
				kept = append(kept, to)
			}
		}
		return kept
	}
	for _, g := range s.Grants {
		out.Grants = append(out.Grants, grant{g.Name, move(g.ReadWrite), move(g.ReadOnly), g.Limit, g.Unprivileged})
	}
	return &out
}
