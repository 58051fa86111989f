package filebackup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/cmd/internal/treecopy"
	"github.com/claudefs/claudefs/internal/units"
)

// maxRepairs bounds the files that are restored at once. Each holds up to client.MaxPut bytes.
const maxRepairs = 16

// LostOptions modify RestoreLost.
type LostOptions struct {
	// Include selects among the lost files; see RestoreOptions.
	Include []string
	// Changed also restores the files that have changed or been replaced since the backup.
	Changed bool
	NoLock  bool // do not write to the repository
}

// LostReport counts the lost files of a restore.
type LostReport struct {
	Files    int    `json:"files"`
	Restored int    `json:"restored"`
	Bytes    uint64 `json:"restored_bytes"`
	// Changed counts the files that were skipped because LostOptions.Changed was not set.
	Changed int `json:"changed"`
	// Saved lists the files that hold the readable data of changed files.
	Saved   []string `json:"saved"`
	Backups []string `json:"backups"` // the IDs of those that were searched
}

// errChanged and errReplaced are the reasons to skip a file that LostOptions.Changed lifts.
var (
	errChanged  = errors.New("it has changed since the backup")
	errReplaced = errors.New("the backup has another file at this path")
)

// lostRestore is one run of RestoreLost.
type lostRestore struct {
	*run
	job      *Job
	opt      LostOptions
	repo     *restic.Repository
	repairer *treecopy.Repairer
	identity string // of the cluster

	mu     sync.Mutex // guards result
	result Restored
}

// RestoreLost restores each lost file at its own path, and changes no other file. The name is a
// prefix of an ID, or "latest" for the newest backup of each directory. The result names the files
// that are still lost. If the restore ends early, RestoreLost returns the result with the error.
//
// It reads the repository through restic's mount. That downloads only the lost ranges, needs no
// staging space, and avoids restic's filters, whose cost is the product of list and backup.
func (j *Job) RestoreLost(ctx context.Context, name string, opt LostOptions) (_ *Restored, err error) {
	r := &lostRestore{job: j, opt: opt}
	r.result.NotRestored, r.result.Lost = []string{}, &LostReport{Saved: []string{}}
	if r.run, err = j.start(ctx); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.close(ctx)) }()
	r.identity = r.client.ClusterIdentity().String()
	if err := r.checkUnpaired(ctx); err != nil {
		return nil, err
	}
	backups, err := r.choose(ctx, name)
	if err != nil {
		return nil, err
	}
	connecting, cancel := context.WithTimeout(ctx, j.ConnectTimeout)
	defer cancel()
	if r.repairer, err = treecopy.NewRepairer(connecting, j.copyConfig()); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.repairer.Close(ctx)) }()
	files, err := r.list(ctx)
	for i := 0; i < len(backups) && err == nil; i++ {
		err = r.search(ctx, &backups[i], files)
	}
	if err != nil {
		return nil, err
	}
	err = r.restoreAll(ctx, files)
	slices.Sort(r.result.NotRestored)
	slices.Sort(r.result.Lost.Saved)
	return &r.result, err
}

// checkUnpaired refuses LostOptions.Changed in a paired site, because replication would carry the
// older versions to the site that may have the only whole copy of the newer ones.
func (r *lostRestore) checkUnpaired(ctx context.Context) error {
	if !r.opt.Changed {
		return nil
	}
	status, err := r.job.Admin.ReplicationStatus(ctx)
	switch {
	case errors.Is(err, cfs.Unsupported):
		return nil
	case err == nil && status.State != admin.ReplicationUnpaired:
		return cfs.Errorf("", cfs.Invalid, "--changed would also take the other site's files back to the backup: copy the changed files from that site instead")
	}
	return err
}

// choose returns the backups to search, newest first.
func (r *lostRestore) choose(ctx context.Context, name string) (backups []Backup, err error) {
	if r.repo, err = restic.Open(ctx, r.job.Restic); err != nil {
		return nil, err
	}
	list, err := List(ctx, r.repo)
	if err != nil {
		return nil, err
	}
	for _, b := range slices.Backward(list) {
		if name == "latest" && b.Complete && b.Identity == r.identity && !slices.ContainsFunc(backups, b.sameSeries) {
			if err := checkLatest(list, b); err != nil {
				return nil, err
			}
			backups = append(backups, b)
		}
	}
	if len(backups) == 0 {
		b, err := find(list, name)
		if err != nil {
			return nil, err
		}
		backups = []Backup{b}
	}
	r.result.Backup, r.result.Path = backups[0], backups[0].Path
	for _, b := range backups {
		r.result.Lost.Backups = append(r.result.Lost.Backups, b.ID)
	}
	return backups, nil
}

// list returns the selected live files that have lost data.
func (r *lostRestore) list(ctx context.Context) (files []*lostFile, _ error) {
	selected, err := newSelection("/", r.opt.Include)
	if err != nil {
		return nil, err
	}
	isSelected := func(name string) bool {
		rel, _ := dirsettings.Relative("/", name)
		return selected.contains(rel)
	}
	var stats []*treecopy.LostFile
	for listed, err := range r.job.Admin.Lost(ctx) {
		if err != nil {
			return nil, err
		}
		if listed.Snapshot != "" { // The live files come first.
			break
		}
		if slices.ContainsFunc(listed.Paths, isSelected) {
			f := &lostFile{LostFile: treecopy.LostFile{LostFile: listed}}
			files, stats = append(files, f), append(stats, &f.LostFile)
			r.job.Restic.Progress("listing: " + units.Count(len(files), "lost file"))
		}
	}
	r.result.Lost.Files = len(files)
	return files, r.repairer.Stat(ctx, stats)
}

// search looks in a backup for the files that no newer one has.
func (r *lostRestore) search(ctx context.Context, b *Backup, files []*lostFile) error {
	const filesPerReport = 4096
	m, seen := newMatcher(b, r.identity, files), 0
	if len(m.byInode) == 0 {
		return nil
	}
	return r.repo.EachFile(ctx, b.ID, func(c *restic.File) {
		m.visit(c)
		seen++
		if seen%filesPerReport == 0 {
			r.job.Restic.Progress(fmt.Sprintf("searching backup %.8s: %s", b.ID, units.Percent(uint64(seen), max(b.Files, uint64(seen)))))
		}
	})
}

// refusal returns why a file must be skipped, or nil.
func (r *lostRestore) refusal(f *lostFile) error {
	switch relation := f.relation(r.identity); {
	case f.Attr.Ino == 0:
		return errors.New("it was moved or deleted during the restore")
	case relation == notInBackup:
		return errors.New("it is not in the backup")
	case relation == otherOwner:
		return fmt.Errorf("it belongs to user %d, but the backup's copy to user %d", f.Attr.UID, f.copy.UID)
	case relation == replaced && !r.opt.Changed:
		return errReplaced
	case relation == changed && !r.opt.Changed:
		return errChanged
	}
	return nil
}

// restoreAll restores the files that may be restored, and reports the others.
func (r *lostRestore) restoreAll(ctx context.Context, files []*lostFile) error {
	files = slices.DeleteFunc(files, func(f *lostFile) bool {
		err := r.refusal(f)
		if err != nil {
			r.record(f, outcome{}, err)
		}
		return err != nil
	})
	if len(files) == 0 {
		return nil
	}
	// Neighbours share restic's cached directories and packs.
	slices.SortFunc(files, func(a, b *lostFile) int { return cmp.Compare(a.copy.Path, b.copy.Path) })
	return r.withRepository(ctx, r.repo, r.opt.NoLock, func(ctx context.Context, root *os.Root) error {
		locateCopies(ctx, root, files, r.job.Restic.Warn)
		var group errgroup.Group
		group.SetLimit(maxRepairs)
		for i := 0; i < len(files) && ctx.Err() == nil; i++ {
			group.Go(func() error {
				if o, err := r.restore(ctx, root, files[i]); err == nil || o.saved != "" || ctx.Err() == nil {
					r.record(files[i], o, err)
				}
				return nil
			})
		}
		return group.Wait()
	})
}

// outcome is what the restore of one file has done.
type outcome struct {
	storedBytes uint64
	saved       string // see LostReport.Saved
}

// restore restores one file from the mounted repository.
func (r *lostRestore) restore(ctx context.Context, repository *os.Root, f *lostFile) (o outcome, _ error) {
	if f.copyPath == "" {
		return o, errors.New("its copy cannot be told from another file with a similar name")
	}
	src, err := repository.Open(f.copyPath)
	if err != nil {
		return o, fmt.Errorf("cannot open its copy: %w", errors.Unwrap(err))
	}
	defer src.Close()
	switch f.relation(r.identity) {
	case unchanged:
		o.storedBytes, err = r.repairer.Patch(ctx, &f.LostFile, src)
		return o, err
	case replaced:
		if err := r.checkReaders(ctx, f, src); err != nil {
			return o, err
		}
	}
	o.storedBytes = f.copy.Size
	o.saved, err = r.repairer.Revert(ctx, &f.LostFile, treecopy.Version{Data: src, SizeBytes: f.copy.Size, MtimeNS: f.copy.Mtime.UnixNano()})
	return o, err
}

// checkReaders returns an error if a file's permissions may admit a reader whom those of its
// predecessor did not. The owner chose them for other content.
func (r *lostRestore) checkReaders(ctx context.Context, f *lostFile, src *os.File) error {
	const groupAndOthers = 0o044
	readers := f.Attr.Mode & groupAndOthers
	if readers == 0 {
		return nil
	}
	acl, err := r.repairer.AccessACL(ctx, &f.LostFile)
	if err != nil {
		return err
	}
	oldACL := make([]byte, maxXattrBytes)
	n, err := getXattr(procPath(src), cfs.XattrACLAccess, oldACL)
	if err != nil && !errors.Is(err, syscall.ENODATA) {
		return fmt.Errorf("cannot read the ACL of its copy: %w", err)
	}
	if readers&^uint32(f.copy.Mode.Perm()) != 0 || f.Attr.GID != f.copy.GID || !bytes.Equal(acl, oldACL[:max(n, 0)]) {
		return errors.New("it has replaced the backup's file, and other users may be able to read it: restrict it to its owner first")
	}
	return nil
}

// record adds the outcome for a file to the result.
func (r *lostRestore) record(f *lostFile, o outcome, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	report := r.result.Lost
	if o.saved != "" {
		report.Saved = append(report.Saved, o.saved)
	}
	switch {
	case err == nil:
		report.Restored, report.Bytes = report.Restored+1, report.Bytes+o.storedBytes
	case errors.Is(err, treecopy.ErrNotLost):
		report.Files--
	case o.saved != "":
		report.Restored, report.Files = report.Restored+1, report.Files+1
		r.result.NotRestored = append(r.result.NotRestored, fmt.Sprintf("%q: it still has lost ranges: %v", o.saved, err))
	default:
		r.result.NotRestored = append(r.result.NotRestored, fmt.Sprintf("%q: %v", f.Paths[0], err))
	}
	if err == errChanged || err == errReplaced {
		report.Changed++
	}
	r.job.Restic.Progress(fmt.Sprintf("restoring: %d of %s", report.Restored+len(r.result.NotRestored), units.Count(report.Files, "lost file")))
}
