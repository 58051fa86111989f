package treecopy

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

// failures collects the errors that concern one name, after which a job goes on.
type failures struct {
	result *Result
	report func(error) // or nil
	count  uint64
	first  error
}

// isLocal reports whether a refusal of this kind says nothing about the other names of a job.
func isLocal(kind cfs.Kind) bool {
	switch kind {
	case cfs.QuotaExceeded, cfs.Exists, cfs.NotEmpty, cfs.NotDir, cfs.IsDir, cfs.CrossDevice, cfs.TooManyLinks, cfs.Locked:
		return true
	}
	return false
}

// add marks an entry as failed. The error names its path.
func (f *failures) add(e *entry, err error) {
	if e.failure != nil {
		return
	}
	if f.first == nil {
		f.first = err
	}
	if f.report != nil {
		f.report(err)
	}
	f.follow(e, err)
}

// follow marks an entry as failed without a report, because the failure of its directory has one.
func (f *failures) follow(e *entry, err error) {
	e.failure = err
	f.count++
	f.result.uncount(e)
	if e.src != nil && e.src.IsDir() {
		f.result.LacksDirs = true
	}
}

// err returns an error with the kind of the first failure, or nil.
func (f *failures) err() error {
	if f.count <= 1 {
		return f.first
	}
	return cfs.Errorf("", cfs.KindOf(f.first), "%s failed, such as %w", units.Count(f.count, "name"), f.first)
}
