package treecopy

import (
	"cmp"
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

const (
	// maxExamples bounds Result.KeptPaths.
	maxExamples = 10
	// cleanupTimeout bounds each request that must be sent even if the job is canceled.
	cleanupTimeout = 10 * time.Second
)

// Job describes a copy. Without Overwrite and Delete it only adds missing names.
type Job struct {
	Root cfs.Ino // the snapshot's root, or a live directory
	Dir  string  // the clean absolute path of the directory that has the snapshot
	Sub  string  // the clean path of the source below Root, or "."
	// To is the clean absolute path of the copy, or empty for the original place. If it is a directory
	// and the source is not, the copy goes into it.
	To string
	// Into makes To a directory. It receives Sub under its base name, or the entries of Root.
	Into bool
	// Overwrite replaces files that have changed, and resets the attributes of directories.
	Overwrite bool
	// Delete removes names that the source does not have. With Overwrite, it also removes a directory
	// that is in the way of a file.
	Delete bool
	// Parents holds paths in the copy to which Overwrite does not apply, although it does below them.
	Parents map[string]bool
	// NoRead treats a file as changed unless it shares all its data with the source. A file whose data
	// is lost can then be replaced.
	NoRead bool
	// NoLinks gives each name of a file a copy of its own.
	NoLinks bool
	// Omit holds the files and directories of the source that are not copied.
	Omit map[cfs.Ino]bool
	// LeftOut holds paths in the copy at which a live source has left out a scratch volume.
	LeftOut map[string]bool
	// Visit, if set, is called on the caller's goroutine for each directory of the copy.
	Visit func(Directory)
	// CheckDir, if set, is called on the caller's goroutine before the job adds a missing name to an
	// existing directory. If it returns an error of kind cfs.Denied, the name fails. Any other error
	// ends the job. It is not called for a file or directory that only its owner can use. A directory
	// that has the permissions of its source passes without a call if its parent in the copy does.
	CheckDir func(path string) error
	// Failed, if set, is called on the caller's goroutine with the error of each name that fails.
	Failed func(error)
	// DryRun changes nothing.
	DryRun bool
	// ConnectTimeout bounds the start of the session. The default is 10 s.
	ConnectTimeout time.Duration
	// Progress, if set, is called on the caller's goroutine for each name, before it is changed. An
	// error ends the job.
	Progress func(action Action, path string, sofar *Result) error
}

// Directory describes a directory of the copy.
type Directory struct {
	Path     string
	Source   cfs.Ino // the number that its source has outside snapshots
	Existing cfs.Ino // its own number before the job, or 0
	Restored bool    // it is new, or Overwrite applies to it
	// WasVolume is set if its source is in another volume than the source's parent. It is never set
	// for Job.Root.
	WasVolume  bool
	WasScratch bool // that volume is a scratch volume
}

// Action is what a job does with a name.
type Action string

// The actions.
const (
	Skip    Action = "skip" // it is unchanged
	Keep    Action = "keep" // it has changed, and is left alone
	Create  Action = "create"
	Replace Action = "replace"
	Reset   Action = "reset" // a directory's owner, mode and extended attributes
	Delete  Action = "delete"
)

// Result counts the names that a job has handled. It is valid only if the job succeeds, or if
// Failed is not 0.
type Result struct {
	Path          string   `json:"path"` // of the copy
	DryRun        bool     `json:"dry_run"`
	Restored      uint64   `json:"restored"`
	RestoredBytes uint64   `json:"restored_bytes"`
	Replaced      uint64   `json:"replaced"` // a part of Restored
	Unchanged     uint64   `json:"unchanged"`
	Deleted       uint64   `json:"deleted"`
	Kept          uint64   `json:"kept"`       // they differ from the source, and were left alone
	KeptPaths     []string `json:"kept_paths"` // the first few of those
	// LeftOut lists the scratch volumes whose files the source lacks, and which the job has not
	// touched.
	LeftOut []string `json:"left_out"`
	// Failed counts the names that an error has left as they were, in a job that has done the rest.
	Failed uint64 `json:"failed"`
	// LacksDirs is set if a directory is among them, although Job.Visit has seen it.
	LacksDirs bool `json:"-"`
}

// uncount takes back the count for a name that has failed.
func (r *Result) uncount(e *entry) {
	switch e.counted {
	case Replace:
		r.Replaced--
		fallthrough
	case Create:
		r.Restored--
		if !e.src.IsDir() {
			r.RestoredBytes -= e.src.Size
		}
	case Delete:
		r.Deleted--
	}
}

func (r *Result) count(action Action, e *entry) {
	e.counted = action
	switch action {
	case Skip:
		r.Unchanged++
	case Keep:
		if r.Kept++; len(r.KeptPaths) < maxExamples {
			r.KeptPaths = append(r.KeptPaths, e.path)
		}
	case Replace:
		r.Replaced++
		fallthrough
	case Create:
		if r.Restored++; !e.src.IsDir() {
			r.RestoredBytes += e.src.Size
		}
	case Delete:
		r.Deleted++
	}
}

// Run executes a job in a session of its own. It goes on after an error that concerns only one
// name, and returns that error at the end. See Result.Failed.
func Run(ctx context.Context, cfg client.Config, job Job) (Result, error) {
	connecting, cancel := context.WithTimeout(ctx, cmp.Or(job.ConnectTimeout, cleanupTimeout))
	defer cancel()
	s, err := openSession(connecting, cfg)
	if err != nil {
		return Result{}, err
	}
	s.client.DeclareRoot(job.Root) // The snapshot's schedule then spares it, like a mounted one.
	result, err := run(ctx, s, job)
	return result, cmp.Or(err, s.close(ctx))
}

// Remove deletes the tree at a clean absolute path other than "/", if it exists.
func Remove(ctx context.Context, cfg client.Config, path string) error {
	connecting, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	s, err := openSession(connecting, cfg)
	if err != nil {
		return err
	}
	p := newPlanner(s, Job{})
	return cmp.Or(p.removeTree(ctx, path), p.failures.err(), s.close(ctx))
}

// pathError adds a path to err, which may be nil.
func pathError(path string, err error) error {
	if err == nil {
		return nil
	}
	return cfs.Errorf("", cfs.KindOf(err), "%q: %w", path, err)
}
