package filebackup

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/internal/clustertime"
)

// Retention keeps the Last newest backups, and the newest of each of so many days, weeks and months
// that have any. Incomplete backups are counted separately, and so are those with further tags.
type Retention struct{ Last, Daily, Weekly, Monthly uint }

// apply removes the backups of a series that the retention does not keep. It always keeps created,
// which another machine's clock may have made look old. now is the cluster's time.
func (r Retention) apply(ctx context.Context, repo *restic.Repository, created Backup, now time.Time, warn func(string)) error {
	list, twins, err := listWithTwins(ctx, repo)
	if err != nil {
		return err
	}
	other := func(b Backup) bool { return !b.sameSeries(created) }
	series := slices.DeleteFunc(list, other)
	slices.Reverse(series)
	keep := r.selectedAt(series, now, warn)
	keep[created.ID] = true
	holders, err := lastHolders(ctx, resticContents{repo}, series, keep)
	if err != nil {
		return err
	}
	var remove []string
	for _, b := range slices.Concat(series, slices.DeleteFunc(twins, other)) {
		if f, ok := holders[b.ID]; ok {
			warn(fmt.Sprintf("keeping backup %.8s, the last one before %q was skipped", b.ID, dirsettings.Resolve(b.Path, f.Path)))
		} else if !keep[b.ID] {
			remove = append(remove, b.ID)
		}
	}
	if len(remove) == 0 {
		return nil
	}
	return repo.Forget(ctx, remove)
}

// selectedAt is like selected, but keeps the backups from the future without counting them. They
// would otherwise take the places of the newest ones.
func (r Retention) selectedAt(series []Backup, now time.Time, warn func(string)) map[string]bool {
	isFromFuture := func(b Backup) bool { return b.started.Sub(now) > 2*clustertime.Tolerance }
	keep := r.selected(slices.DeleteFunc(slices.Clone(series), isFromFuture))
	for _, b := range series {
		if isFromFuture(b) {
			keep[b.ID] = true
			warn(fmt.Sprintf(`backup %.8s is dated in the future (%s): remove it with "restic forget"`, b.ID, b.Created.Format(time.RFC3339)))
		}
	}
	return keep
}

// selected returns the IDs of the backups to keep, from a series with the newest first. These
// include the newest checked one.
func (r Retention) selected(series []Backup) map[string]bool {
	groups := map[string][]Backup{}
	for _, b := range series {
		key := fmt.Sprint(b.Complete, b.otherTags)
		groups[key] = append(groups[key], b)
	}
	keep := map[string]bool{}
	for _, group := range groups {
		// As in restic, a rule that has a count left also keeps the oldest backup.
		rule := func(count uint, period func(Backup) string) {
			for i, b := range group {
				if count > 0 && (i == 0 || i == len(group)-1 || period(b) != period(group[i-1])) {
					keep[b.ID] = true
					count--
				}
			}
		}
		rule(r.Last, func(b Backup) string { return b.ID })
		rule(r.Daily, func(b Backup) string { return b.started.Format("2006-01-02") })
		rule(r.Weekly, func(b Backup) string { return fmt.Sprint(b.started.ISOWeek()) })
		rule(r.Monthly, func(b Backup) string { return b.started.Format("2006-01") })
	}
	if i := slices.IndexFunc(series, func(b Backup) bool { return b.Checked }); i >= 0 {
		keep[series[i].ID] = true
	}
	return keep
}

// contents answers questions about the files in backups.
type contents interface {
	skipped(context.Context, Backup) ([]skippedFile, error)
	// holds reports for each file whether the backup has a regular file at its path.
	holds(context.Context, Backup, []skippedFile) ([]bool, error)
}

type resticContents struct{ repo *restic.Repository }

func (c resticContents) skipped(ctx context.Context, b Backup) ([]skippedFile, error) {
	if b.SkippedFiles == 0 {
		return nil, nil
	}
	o, err := readOmitted(ctx, c.repo, b)
	return o.Skipped, err
}

func (c resticContents) holds(ctx context.Context, b Backup, files []skippedFile) ([]bool, error) {
	paths := make([]string, len(files))
	for i, f := range files {
		paths[i] = dirsettings.Resolve("/"+filesName, f.Path)
	}
	return c.repo.HasFiles(ctx, b.ID, paths)
}

// lastHolders returns the backups outside keep that are the last to hold a file which a kept backup
// has skipped, each with one such file. The series has the newest backup first.
//
// The search for a file goes back to the first complete backup that has its path. It also selects
// the first incomplete one that has it. Because the file may have been renamed, it selects the
// first complete backup that was made after the file's creation and did not skip it.
func lastHolders(ctx context.Context, c contents, series []Backup, keep map[string]bool) (map[string]skippedFile, error) {
	type progress struct{ inIncomplete, byAge, done bool }
	holders, search := map[string]skippedFile{}, map[skippedFile]progress{}
	var wanted []skippedFile
	for len(series) > 0 && keep[series[len(series)-1].ID] {
		series = series[:len(series)-1]
	}
	for _, b := range series {
		startsSearch := keep[b.ID] && b.Complete
		if len(wanted) == 0 && !startsSearch {
			continue
		}
		skipped, err := c.skipped(ctx, b)
		if err != nil {
			return nil, err
		}
		open := slices.DeleteFunc(slices.Clone(wanted), among(skipped))
		has, err := c.holds(ctx, b, open)
		if err != nil {
			return nil, err
		}
		for i, f := range open {
			before := search[f]
			after := progress{
				inIncomplete: before.inIncomplete || has[i],
				byAge:        before.byAge || b.Complete && f.BornNS <= b.started.UnixNano(),
				done:         has[i] && b.Complete,
			}
			if search[f] = after; after != before && !keep[b.ID] {
				holders[b.ID] = f
			}
		}
		wanted = slices.DeleteFunc(wanted, func(f skippedFile) bool { return search[f].done })
		isWanted := among(wanted)
		for _, f := range skipped {
			if p, known := search[f]; (!known || p.done) && (startsSearch || isWanted(f)) {
				wanted, search[f] = append(wanted, f), progress{}
			}
		}
	}
	return holders, nil
}

// among returns a function that reports whether a file has the path or the inode of one in a list.
func among(list []skippedFile) func(skippedFile) bool {
	paths, inodes := map[escaped]bool{}, map[cfs.Ino]bool{}
	for _, f := range list {
		paths[f.Path], inodes[f.Ino] = true, true
	}
	return func(f skippedFile) bool { return paths[f.Path] || inodes[f.Ino] }
}
