package dirsettings

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

// State says what a restore has done with a directory.
type State int

// The states.
const (
	Absent   State = iota // it is not a part of the restore
	Kept                  // it existed, and was left alone
	Restored              // it was created or overwritten
)

const (
	whyKept    = "the directory existed already"
	whyDiffers = "the existing one differs, and stays"
)

// Target describes a tree whose files have been restored.
type Target struct {
	Dir       string
	Dirs      map[Escaped]State // by the paths in the Settings
	Schedules bool              // add missing schedules
	DryRun    bool              // only report
	Progress  func(string)      // may be nil
}

// Report is the result of a restore of settings. The counts include those that existed already.
type Report struct {
	Volumes     int      `json:"volumes"`
	Schedules   int      `json:"schedules"`
	Grants      int      `json:"grants"`
	NotRestored []string `json:"not_restored"` // lines for people
}

// SkippedLine is the line of a Report for a restore that has applied no settings, because one of
// its directories has failed. What has that path now may belong to another user.
const SkippedLine = "volumes, quotas, grants and schedules, because a directory has failed"

// restorer is one call of Settings.Restore.
type restorer struct {
	Target
	admin  *admin.Client
	wait   admin.Options
	have   *Settings // before the call
	report Report
	errs   []error
	// volumes has the quotas of the volumes that existed, or have been created.
	volumes map[Escaped]cfs.Quota
}

// Restore applies the package's rule. It continues after an error, and can be repeated.
func (s *Settings) Restore(ctx context.Context, a *admin.Client, to Target) (Report, error) {
	r := &restorer{Target: to, admin: a, report: Report{NotRestored: []string{}}, volumes: map[Escaped]cfs.Quota{}}
	if !slices.ContainsFunc(s.Paths(), func(rel Escaped) bool { return to.Dirs[rel] != Absent }) {
		return r.report, nil
	}
	if r.wait.Wait = true; to.Progress != nil {
		r.wait.Progress = func(p admin.Progress) { to.Progress(p.Text) }
	}
	var err error
	if r.have, err = Read(ctx, a, to.Dir); err != nil {
		return r.report, fmt.Errorf("restored the files, but no settings: %w", err)
	}
	for _, v := range r.have.Volumes {
		r.volumes[v.Path] = v.quota()
	}
	for _, v := range s.Volumes {
		r.volume(ctx, v)
	}
	r.owners(ctx, s.Owners)
	for _, c := range s.Schedules {
		r.schedule(ctx, c)
	}
	r.grants(ctx, s.Grants)
	if err := cmp.Or(ctx.Err(), errors.Join(r.errs...)); err != nil {
		return r.report, fmt.Errorf("restored the files, but not all settings: %w", err)
	}
	return r.report, nil
}

func (v volume) quota() cfs.Quota { return cfs.Quota{Bytes: v.QuotaBytes, Inodes: v.QuotaInodes} }

// limits describes a quota, so that the administrator can set it.
func (v volume) limits() string {
	bytes, inodes := "unlimited bytes", "unlimited inodes"
	if v.QuotaBytes != 0 && v.QuotaBytes != cfs.NoLimit {
		bytes = units.Format(v.QuotaBytes)
	}
	if v.QuotaInodes != 0 && v.QuotaInodes != cfs.NoLimit {
		inodes = units.Count(v.QuotaInodes, "inode")
	}
	return bytes + ", " + inodes
}

func (r *restorer) omit(what, why string) {
	r.report.NotRestored = append(r.report.NotRestored, what+": "+why)
}

// add makes a missing setting if its directory has been restored, and reports whether it did.
func (r *restorer) add(rel Escaped, what string, change func() error) bool {
	if r.Dirs[rel] != Restored {
		r.omit(what, whyKept)
		return false
	}
	if r.DryRun {
		return true
	}
	err := change()
	if err != nil {
		r.omit(what, "the cluster refused it")
		r.errs = append(r.errs, fmt.Errorf("%s: %w", what, err))
	}
	return err == nil
}

// setVolume makes a directory a volume if it is none, and sets its quota.
func (r *restorer) setVolume(ctx context.Context, v volume) error {
	dir, spec := Resolve(r.Dir, v.Path), admin.VolumeSpec{Quota: v.quota()}
	if _, exists := r.volumes[v.Path]; !exists {
		spec.Scratch, spec.InheritsQuotas = v.Scratch, v.Inherits
	}
	_, err := r.admin.CreateVolumeWith(ctx, dir, spec, r.wait)
	if errors.Is(err, cfs.NotEmpty) {
		r.omit(fmt.Sprintf("--scratch of volume %q", dir), "it has files")
		spec.Scratch = false
		_, err = r.admin.CreateVolumeWith(ctx, dir, spec, r.wait)
	}
	if errors.Is(err, cfs.Unsupported) && (spec.Scratch || spec.InheritsQuotas) {
		r.omit(fmt.Sprintf("--scratch or the inherited quotas of volume %q", dir), "the cluster's feature level is too low")
		_, err = r.admin.CreateVolume(ctx, dir, v.quota(), r.wait)
	}
	if errors.Is(err, cfs.Exists) {
		_, err = r.admin.SetQuota(ctx, Resolve(r.Dir, v.Path), v.quota())
	}
	if err == nil {
		r.volumes[v.Path] = v.quota()
	}
	return err
}

func (r *restorer) volume(ctx context.Context, v volume) {
	what := fmt.Sprintf("volume %q (%s)", Resolve(r.Dir, v.Path), v.limits())
	have, exists := r.volumes[v.Path]
	if exists {
		what = "quota of " + what
	}
	if v.Scratch && r.Dirs[v.Path] != Absent && slices.ContainsFunc(r.have.Volumes, func(live volume) bool { return live.Path == v.Path && !live.Scratch }) {
		r.omit(fmt.Sprintf("--scratch of volume %q", Resolve(r.Dir, v.Path)), whyDiffers)
	}
	switch {
	case r.Dirs[v.Path] == Absent:
	case exists && have == v.quota():
		r.report.Volumes++
	case have != (cfs.Quota{}):
		r.omit(what, whyDiffers)
	case r.add(v.Path, what, func() error { return r.setVolume(ctx, v) }):
		r.report.Volumes++
	}
}

func (r *restorer) owners(ctx context.Context, owners []ownerQuota) {
	key := func(o ownerQuota) ownerQuota { return ownerQuota{volume{Path: o.Path}, o.Kind, o.ID} }
	existing := map[ownerQuota]ownerQuota{}
	for _, o := range r.have.Owners {
		existing[key(o)] = o
	}
	for _, o := range owners {
		dir, id := Resolve(r.Dir, o.Path), fmt.Sprint(o.ID)
		if o.ID == cfs.DefaultOwner {
			id = "default"
		}
		what := fmt.Sprintf("quota of %v %s in %q (%s)", o.Kind, id, dir, o.limits())
		switch have, exists := existing[key(o)]; {
		case r.Dirs[o.Path] == Absent || exists && have == o:
		case exists:
			r.omit(what, whyDiffers)
		default:
			r.add(o.Path, what, func() error {
				if _, ok := r.volumes[o.Path]; !ok && dir != "/" { // The source was the root volume.
					if err := r.setVolume(ctx, volume{Path: o.Path}); err != nil {
						return err
					}
				}
				return r.admin.SetOwnerQuota(ctx, dir, cfs.OwnerQuota{Kind: o.Kind, ID: o.ID, Quota: o.quota()}, r.wait)
			})
		}
	}
}

func (r *restorer) schedule(ctx context.Context, c schedule) {
	want := admin.Schedule{Path: Resolve(r.Dir, c.Path), Name: string(c.Name), Every: c.Every, Keep: c.Keep, MountedLimit: c.MountedLimit}
	what := fmt.Sprintf("schedule %q of %q (every %v, keep %d)", want.Name, want.Path, units.FormatDuration(c.Every), c.Keep)
	i := slices.IndexFunc(r.have.Schedules, func(have schedule) bool { return have.Path == c.Path && have.Name == c.Name })
	switch {
	case r.Dirs[c.Path] == Absent:
	case i >= 0 && r.have.Schedules[i] == c:
		r.report.Schedules++
	case i >= 0:
		r.omit(what, whyDiffers)
	case !r.Schedules:
		r.omit(what, "a copy at another path needs --schedules")
	case r.add(c.Path, what, func() error { return r.admin.SetSchedule(ctx, want) }):
		r.report.Schedules++
	}
}

func (r *restorer) grants(ctx context.Context, grants []grant) {
	if len(grants) == 0 {
		return
	}
	existing, err := r.admin.Grants(ctx)
	if err != nil {
		r.errs = append(r.errs, err)
		return
	}
	for _, g := range grants {
		paths := slices.Concat(g.ReadWrite, g.ReadOnly)
		if !slices.ContainsFunc(paths, func(rel Escaped) bool { return r.Dirs[rel] != Absent }) {
			continue
		}
		all, restored := r.resolveGrant(g, Absent), r.resolveGrant(g, Restored)
		what := fmt.Sprintf("grant %q (read and write %q, read %q)", g.Name, all.ReadWrite, all.ReadOnly)
		if i := slices.IndexFunc(existing, func(have admin.Grant) bool { return have.Name == g.Name }); i >= 0 {
			have := existing[i]
			if have.Limit == g.Limit && *have.Privileged != g.Unprivileged && containsAll(have.ReadWrite, all.ReadWrite) && containsAll(have.ReadOnly, all.ReadOnly) {
				r.report.Grants++
			} else {
				r.omit(what, whyDiffers)
			}
			continue
		}
		best := slices.MaxFunc(paths, func(a, b Escaped) int { return cmp.Compare(r.Dirs[a], r.Dirs[b]) })
		if !r.add(best, what, func() error { _, err := r.admin.CreateGrant(ctx, restored); return err }) {
			continue
		}
		r.report.Grants++
		if len(restored.ReadWrite)+len(restored.ReadOnly) < len(paths) {
			r.omit("a part of "+what, "it has only the directories that were restored")
		}
	}
}

// resolveGrant returns a grant with the directories that have at least a given state.
func (r *restorer) resolveGrant(g grant, least State) admin.Grant {
	resolve := func(paths []Escaped) (names []string) {
		for _, rel := range paths {
			if r.Dirs[rel] >= least {
				names = append(names, Resolve(r.Dir, rel))
			}
		}
		return names
	}
	return admin.Grant{Name: g.Name, ReadWrite: resolve(g.ReadWrite), ReadOnly: resolve(g.ReadOnly), Limit: g.Limit, Privileged: new(!g.Unprivileged)}
}

func containsAll(list, items []string) bool {
	return !slices.ContainsFunc(items, func(item string) bool { return !slices.Contains(list, item) })
}
