package filebackup

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/treecopy"
	"github.com/claudefs/claudefs/internal/units"
)

// stagingPath matches the staging directories of runs. The path has the name of the run and the
// start of the cluster identity, because a paired site also sees the directory.
var stagingPath = regexp.MustCompile(`^/\.(` + runPrefix + `[A-Z2-7]{26,})\.([0-9a-f]{8})$`)

// isStaging reports whether an entry of the root directory is a staging directory. Only root can
// make one.
func isStaging(ctx context.Context, dirs dirReader, e cfs.Dirent) bool {
	if !stagingPath.MatchString("/" + e.Name) {
		return false
	}
	a, err := dirs.GetAttr(ctx, e.Ino)
	return err == nil && a.IsDir() && a.UID == 0 && a.Mode&0o077 == 0
}

// staging is a private directory in the cluster that restic restores into. It is a volume directly
// below the root, so that it is outside the quotas and the grants of the destination.
type staging struct {
	job  *Job
	run  *run
	path string
	ino  cfs.Ino
}

func (j *Job) newStaging(r *run) *staging {
	return &staging{job: j, run: r, path: fmt.Sprintf("/.%s.%.8s", r.name, r.client.ClusterIdentity())}
}

// copyConfig is the configuration of the sessions that copy and remove trees.
func (j *Job) copyConfig() client.Config {
	cfg := j.Client
	cfg.Name, cfg.NoAtime, cfg.Housekeeping = "cfs backup restore", true, true
	return cfg
}

// create makes the staging directory, and returns the directory in it that restic writes to. If
// seed is not 0, that starts as a copy of seed by reference, so that restic downloads only the
// differences.
func (s *staging) create(ctx context.Context, seed cfs.Ino) (cfs.Ino, error) {
	c := s.run.client
	a, err := c.Create(ctx, cfs.Cred{}, cfs.RootIno, s.path[1:], cfs.ModeDir|0o700, 0, "", true)
	if err == nil {
		err = c.Flush(ctx)
	}
	if err != nil {
		return 0, err
	}
	s.ino = a.Ino
	if _, err := s.job.Admin.CreateVolume(ctx, s.path, cfs.Quota{}, admin.Options{Wait: true}); err != nil {
		s.job.Restic.Warn(fmt.Sprint("the restore's temporary files will count for the user quotas of /: ", err))
	}
	files := s.path + "/" + filesName
	if seed != 0 {
		if _, err := s.copy(ctx, "comparing", treecopy.Job{Root: seed, To: files, Omit: map[cfs.Ino]bool{s.ino: true}, NoLinks: true}); err == nil {
			a, err = c.Lookup(ctx, s.ino, filesName)
			return a.Ino, err
		} else if ctx.Err() == nil {
			s.job.Restic.Warn(fmt.Sprint("cannot reuse the existing files, so all will be downloaded: ", err))
		}
		if err := treecopy.Remove(ctx, s.job.copyConfig(), files); err != nil {
			return 0, err
		}
	}
	a, err = c.Create(ctx, cfs.Cred{}, s.ino, filesName, cfs.ModeDir|0o700, 0, "", true)
	return a.Ino, err
}

// copy runs a job on the whole of its Root.
func (s *staging) copy(ctx context.Context, activity string, job treecopy.Job) (treecopy.Result, error) {
	const namesPerReport = 1024
	job.Dir, job.Sub, job.ConnectTimeout = job.To, ".", s.job.ConnectTimeout
	names := 0
	job.Progress = func(treecopy.Action, string, *treecopy.Result) error {
		if names++; names%namesPerReport == 0 {
			s.job.Restic.Progress(activity + ": " + units.Count(names, "name"))
		}
		return nil
	}
	return treecopy.Run(ctx, s.job.copyConfig(), job)
}

// remove deletes the staging directory. After an interrupt it tries only for a limited time. With
// keepTime, the root directory keeps its mtime.
func (s *staging) remove(ctx context.Context, keepTime bool) {
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = cleanupContext(ctx)
		defer cancel()
	}
	c := s.run.client
	_ = c.Flush(ctx) // Buffered names must not appear later. Their errors do not matter.
	root, rootErr := c.GetAttr(ctx, cfs.RootIno)
	if err := treecopy.Remove(ctx, s.job.copyConfig(), s.path); err != nil {
		s.job.Restic.Warn(fmt.Sprintf("%s stays until the next backup or restore: %v", s.path, err))
	}
	if keepTime && rootErr == nil {
		_, rootErr = c.SetAttr(ctx, cfs.Cred{}, cfs.RootIno, cfs.SetMtime, root)
	}
	if keepTime && rootErr != nil {
		s.job.Restic.Warn(fmt.Sprint("cannot restore the modification time of /: ", rootErr))
	}
}

// deleteAbandonedStaging deletes the staging directories of runs that have no session. A run opens
// its session first, so the directories must be listed first.
func (j *Job) deleteAbandonedStaging(ctx context.Context, r *run) {
	entries, err := r.client.ReadDirAfter(ctx, cfs.RootIno, "."+runPrefix)
	var sessions []admin.Session
	if entries = slices.DeleteFunc(entries, func(e cfs.Dirent) bool { return !isStaging(ctx, r.client, e) }); len(entries) > 0 {
		if sessions, err = j.Admin.Sessions(ctx); err != nil {
			entries = nil
		}
	}
	for _, e := range entries {
		match := stagingPath.FindStringSubmatch("/" + e.Name)
		isOwner := func(open admin.Session) bool { return strings.HasSuffix(open.Name, match[1]) }
		if strings.HasPrefix(r.client.ClusterIdentity().String(), match[2]) && !slices.ContainsFunc(sessions, isOwner) {
			err = errors.Join(err, treecopy.Remove(ctx, j.copyConfig(), "/"+e.Name))
		}
	}
	if err != nil {
		j.Restic.Warn(fmt.Sprint("cannot delete the temporary files of a killed restore: ", err))
	}
}
