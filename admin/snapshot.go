package admin

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

// Snapshot describes a read-only copy of a directory's tree, which appears at Path/.snapshots/Name.
type Snapshot struct {
	// ID is the log index at which it was taken. An inode has changed since if its Gen is higher.
	ID       uint64    `json:"id"`
	Path     string    `json:"path"`
	Name     string    `json:"name"`
	Schedule string    `json:"schedule"` // the schedule that took it, or empty
	Created  time.Time `json:"created"`
	// Root is the inode number of Path/.snapshots/Name. It is a string in JSON, because it exceeds
	// the precision of a float64.
	Root cfs.Ino `json:"root_ino,string"`
	// HeldBytes is the file data that was replaced or deleted while this was the newest snapshot
	// that contained it.
	HeldBytes uint64 `json:"held_bytes"`
}

// Schedule takes a snapshot of a directory once in every interval, and keeps the newest ones.
type Schedule struct {
	Path  string        `json:"path"`
	Name  string        `json:"name"`
	Every time.Duration `json:"every_ns"`
	Keep  int           `json:"keep"`
	// MountedLimit is how long an older snapshot stays while it is mounted. Zero means seven days.
	MountedLimit time.Duration `json:"mounted_limit_ns,omitempty"`
}

func checkSnapshotName(what, name string, maxBytes int) error {
	if !cfs.ValidName(name) || len(name) > maxBytes {
		return cfs.Errorf("", cfs.Usage, `invalid %s name %q: want 1 to %d bytes without "/", other than "." and ".."`, what, name, maxBytes)
	}
	return nil
}

// CreateSnapshot takes a snapshot of a directory. It contains every file that any client had closed
// before the call. If the name is taken, the error is of kind cfs.Exists.
func (c *Client) CreateSnapshot(ctx context.Context, dir, name string) (*Snapshot, error) {
	exists := cfs.Errorf("", cfs.Exists, "%q already has a snapshot named %q: choose another name, or delete it first", dir, name)
	ino, s, err := c.findSnapshot(ctx, dir, name)
	switch {
	case err != nil:
		return nil, err
	case s != nil:
		return nil, exists
	}
	if err := c.changeVolumes(ctx, dir, exists, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: ino, Name: name}); err != nil {
		return nil, err
	}
	if s, err = c.snapshotOf(ctx, ino, name); err == nil && s == nil {
		err = cfs.Errorf("", cfs.Conflict, "snapshot %q of %q was taken, but has been deleted already", name, dir)
	}
	return s, err
}

// Snapshot returns one snapshot of a directory. If there is none of that name, the error is of kind
// cfs.NotFound.
func (c *Client) Snapshot(ctx context.Context, dir, name string) (*Snapshot, error) {
	_, s, err := c.findSnapshot(ctx, dir, name)
	if err != nil || s != nil {
		return s, err
	}
	hint := `see "cfs admin snapshot list"`
	for above := path.Join("/", dir); above != "/" && s == nil && err == nil; {
		above = path.Dir(above)
		if _, s, err = c.findSnapshot(ctx, above, name); s != nil {
			hint = fmt.Sprintf("it is a snapshot of %q", above)
		}
	}
	return nil, cfs.Errorf("", cfs.NotFound, "%q has no snapshot named %q: %s", dir, name, hint)
}

// DeleteSnapshot deletes a snapshot and returns its description. The space is freed in the
// background.
func (c *Client) DeleteSnapshot(ctx context.Context, dir, name string) (*Snapshot, error) {
	s, err := c.Snapshot(ctx, dir, name)
	if err == nil {
		err = c.changeVolumes(ctx, dir, nil, cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: s.Root.Live(), Name: name})
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// findSnapshot returns a directory's inode number, and its snapshot of a name or nil.
func (c *Client) findSnapshot(ctx context.Context, dir, name string) (cfs.Ino, *Snapshot, error) {
	if err := checkSnapshotName("snapshot", name, cfs.MaxName); err != nil {
		return 0, nil, err
	}
	a, err := c.liveDir(ctx, dir)
	if err != nil {
		return 0, nil, err
	}
	s, err := c.snapshotOf(ctx, a.Ino, name)
	return a.Ino, s, err
}

func (c *Client) snapshotOf(ctx context.Context, dir cfs.Ino, name string) (*Snapshot, error) {
	all, err := c.readSnapshots(ctx, dir)
	if i := slices.IndexFunc(all, func(s Snapshot) bool { return s.Name == name }); i >= 0 {
		return &all[i], nil
	}
	return nil, err
}

// listedDir returns the inode number that restricts a listing to dir, or 0 if dir is empty.
func (c *Client) listedDir(ctx context.Context, dir string) (cfs.Ino, error) {
	if dir == "" {
		return 0, c.awaitVolumes(ctx)
	}
	a, err := c.liveDir(ctx, dir)
	return a.Ino, err
}

// Snapshots returns the snapshots of a directory, or all snapshots if dir is empty. They are
// ordered by path, and then oldest first.
func (c *Client) Snapshots(ctx context.Context, dir string) ([]Snapshot, error) {
	ino, err := c.listedDir(ctx, dir)
	if err != nil {
		return nil, err
	}
	all, err := c.readSnapshots(ctx, ino)
	slices.SortFunc(all, func(a, b Snapshot) int { return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.ID, b.ID)) })
	return all, err
}

func (c *Client) readSnapshots(ctx context.Context, dir cfs.Ino) ([]Snapshot, error) {
	all := []Snapshot{}
	for q := (&cfs.Query{Kind: cfs.QuerySnapshots, Ino: dir}); ; {
		a, err := c.conn().Query(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, s := range a.Snapshots {
			all = append(all, Snapshot{
				ID: s.ID, Path: s.Path, Name: s.Name, Schedule: s.Schedule, Created: time.Unix(0, s.CreatedNS).UTC(),
				Root: s.Root, HeldBytes: s.HeldBytes,
			})
			q.Dir, q.Name = s.Root.Live(), s.Name
		}
		if !a.More || len(a.Snapshots) == 0 {
			return all, nil
		}
	}
}

// SetSchedule adds a schedule, or replaces the directory's schedule of the same name. Intervals are
// aligned to UTC, and the first snapshot is taken at once. Snapshots are named after the schedule
// and the time, such as hourly-2026-01-31T09-00-00Z. A schedule deletes only its own snapshots.
func (c *Client) SetSchedule(ctx context.Context, s Schedule) error {
	switch {
	case s.Every < cfs.MinSnapshotInterval || s.Every > cfs.MaxSnapshotInterval:
		return cfs.Errorf("", cfs.Usage, "invalid interval %v: want from %v to 100 years", units.FormatDuration(s.Every), units.FormatDuration(cfs.MinSnapshotInterval))
	case s.MountedLimit < 0 || s.MountedLimit > cfs.MaxSnapshotInterval:
		return cfs.Errorf("", cfs.Usage, "invalid limit %v for mounted snapshots: want up to 100 years", units.FormatDuration(s.MountedLimit))
	case s.Keep < 1 || s.Keep >= cfs.MaxSnapshots:
		return cfs.Errorf("", cfs.Usage, "cannot keep %d snapshots: want 1 to %d", s.Keep, cfs.MaxSnapshots-1)
	}
	if err := checkSnapshotName("schedule", s.Name, cfs.MaxScheduleName); err != nil {
		return err
	}
	a, err := c.liveDir(ctx, s.Path)
	if err != nil {
		return err
	}
	return c.changeVolumes(ctx, s.Path, nil, ops.SetSchedule{
		Dir: a.Ino, Name: s.Name, Every: s.Every, Keep: uint32(s.Keep), MountedLimit: s.MountedLimit,
	}.Op())
}

// RemoveSchedule removes a schedule. The snapshots that it has taken stay.
func (c *Client) RemoveSchedule(ctx context.Context, dir, name string) error {
	a, err := c.liveDir(ctx, dir)
	if err != nil {
		return err
	}
	all, err := c.readSchedules(ctx, a.Ino)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(all, func(s Schedule) bool { return s.Name == name }) {
		return cfs.Errorf("", cfs.NotFound, `%q has no schedule named %q: see "cfs admin snapshot schedule list"`, dir, name)
	}
	return c.changeVolumes(ctx, dir, nil, ops.SetSchedule{Dir: a.Ino, Name: name}.Op())
}

// Schedules returns the schedules of a directory, or all schedules if dir is empty. They are
// ordered by path and name.
func (c *Client) Schedules(ctx context.Context, dir string) ([]Schedule, error) {
	ino, err := c.listedDir(ctx, dir)
	if err != nil {
		return nil, err
	}
	all, err := c.readSchedules(ctx, ino)
	slices.SortStableFunc(all, func(a, b Schedule) int { return cmp.Compare(a.Path, b.Path) })
	return all, err
}

func (c *Client) readSchedules(ctx context.Context, dir cfs.Ino) ([]Schedule, error) {
	all := []Schedule{}
	for q := (&cfs.Query{Kind: cfs.QuerySchedules, Ino: dir}); ; {
		a, err := c.conn().Query(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, s := range a.Schedules {
			if q.Dir, q.Name = s.Dir, s.Name; s.Path != "" { // The leader removes the others soon.
				all = append(all, Schedule{Path: s.Path, Name: s.Name, Every: s.Every, Keep: int(s.Keep), MountedLimit: s.MountedLimit})
			}
		}
		if !a.More || len(a.Schedules) == 0 {
			return all, nil
		}
	}
}

// checkSchedules warns of the snapshot schedules that failed in the leader's last run, of those
// that a promoted site lacks, and of overdue snapshots.
func (h *Health) checkSchedules(v *survey) {
	h.checkOverdueSnapshots(v)
	for _, dir := range v.Reply.GetMissingSchedules() {
		h.report(healthcheck.SnapshotScheduleMissing, "%q had a snapshot schedule at the other site, and has none at this promoted one", dir).Path = string(dir)
	}
	listed := v.Reply.GetScheduleFailures()
	for _, f := range listed {
		r := h.report(healthcheck.SnapshotScheduleFailing, "snapshot schedule %q of %q is failing: %s", f.Name, f.Path, printable.Escape(string(f.Reason)))
		r.Path, r.Summary = string(f.Path), fmt.Sprintf("a snapshot schedule of %q is failing", f.Path)
	}
	if total := int(v.Reply.GetFailingSchedules()); total > len(listed) {
		h.report(healthcheck.SnapshotScheduleFailing, "%d snapshot schedules are failing, and only the first %d are shown", total, len(listed))
	}
}
