package fuse

import (
	"errors"
	"io/fs"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/procjobs"
	"github.com/claudefs/claudefs/internal/loss"
)

// mappingSurvey finds out which files of a mount that has ended were not mapped.
type mappingSurvey struct {
	jobs *jobSurvey
	dev  string                                 // of that mount, or "" if it is unknown
	uses map[uint32]map[uint64]procjobs.FileUse // by process
}

func newMappingSurvey(fs *fileSystem, dev string) *mappingSurvey {
	return &mappingSurvey{jobs: newJobSurvey(fs), dev: dev, uses: map[uint32]map[uint64]procjobs.FileUse{}}
}

// rulesOut reports whether a writer that had opened a file so many times has not mapped it.
//
// A process that has closed the file or has exited since the crash may have had a mapping then. So
// the writer must still have all its descriptors.
func (s *mappingSurvey) rulesOut(i cfs.Ino, w loss.Writer, opens int) bool {
	if s.jobs.host == nil || s.dev == "" {
		return false
	}
	for _, pid := range s.jobs.processes() {
		p := s.jobs.process(pid)
		// A child may have taken a mapping to another group. Unrelated processes are left alone,
		// because one that hangs in another file system would block the read of its mappings.
		if p == nil || !isRelated(p.writer, w) {
			continue
		}
		uses, err := s.usesOf(pid)
		inGroup, isHidden := p.writer.InSameGroup(w), err != nil && !errors.Is(err, fs.ErrNotExist)
		mayBeWriter := inGroup && p.User().MayBe(w.User)
		mayStore := uses[uint64(i)].Stores || isHidden && mayBeWriter
		if mayStore {
			return false
		}
		if inGroup {
			opens -= uses[uint64(i)].Descriptors
		}
	}
	return opens <= 0
}

func isRelated(a, b loss.Writer) bool { return a.InSameGroup(b) || a.User == b.User }

func (s *mappingSurvey) usesOf(pid uint32) (_ map[uint64]procjobs.FileUse, err error) {
	if s.uses[pid] == nil {
		s.uses[pid], err = procjobs.FileUses(pid, s.dev)
	}
	return s.uses[pid], err
}
