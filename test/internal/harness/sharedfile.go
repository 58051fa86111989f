package harness

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// SharedRecords is the number of records in a burst of writes to a SharedFile.
const SharedRecords = 40

// SharedFile is a file that two mounts have open, and its expected content. Each mount is a rank,
// 0 or 1, which owns every second record unless it appends.
type SharedFile struct {
	t          *testing.T
	name       string
	recordSize int
	mounts     [2]*cluster.Mount
	flags      [2]int
	files      [2]*os.File
	written    [2]int // records
	want       []byte
}

// OpenShared creates a file, and opens it on each mount with that rank's flags.
func OpenShared(t *testing.T, name string, recordSize int, mounts [2]*cluster.Mount, flags [2]int) *SharedFile {
	s := &SharedFile{t: t, name: name, recordSize: recordSize, mounts: mounts}
	for rank := range mounts {
		s.Open(rank, flags[rank]|os.O_CREATE)
	}
	return s
}

// Open gives a rank a new descriptor. Its earlier ones stay open until the test ends.
func (s *SharedFile) Open(rank, flags int) {
	s.files[rank], s.flags[rank] = posixcheck.Open(s.t, filepath.Join(s.mounts[rank].Point, s.name), flags, 0o644), flags
}

func (s *SharedFile) writeRecord(rank int) (err error) {
	index := 2*s.written[rank] + rank
	record, off := posixcheck.Content(uint64(index), s.recordSize), index*s.recordSize
	s.written[rank]++
	if s.flags[rank]&os.O_APPEND != 0 {
		off = len(s.want)
		_, err = s.files[rank].Write(record)
	} else {
		_, err = s.files[rank].WriteAt(record, int64(off))
	}
	s.want = append(s.want, make([]byte, max(0, off+len(record)-len(s.want)))...)
	copy(s.want[off:], record)
	return err
}

// Write has the ranks take turns at writing a burst each, as an unprivileged user. It returns the
// number of commits that their mounts have made meanwhile.
func (s *SharedFile) Write(ranks ...int) int {
	s.t.Helper()
	before := s.Commits(ranks...)
	posixcheck.AsUser(s.t, 1234, func() (err error) {
		for i := 0; i < SharedRecords*len(ranks) && err == nil; i++ {
			err = s.writeRecord(ranks[i%len(ranks)])
		}
		return err
	})
	return s.Commits(ranks...) - before
}

// Commits returns the number of commits that the mounts of the ranks have made.
func (s *SharedFile) Commits(ranks ...int) (n int) {
	for _, rank := range ranks {
		n += int(Counters(s.t, s.mounts[rank])["claudefs_client_commits_total"])
	}
	return n
}

// WriteBuffered is like Write, and checks that most writes were not committed singly.
func (s *SharedFile) WriteBuffered(ranks ...int) {
	s.t.Helper()
	if commits, writes := s.Write(ranks...), SharedRecords*len(ranks); commits > writes/3 {
		s.t.Errorf("%d commits for %d writes that should be buffered", commits, writes)
	}
}

// WriteImmediate is like Write, and checks that each write was committed.
func (s *SharedFile) WriteImmediate(rank int) {
	s.t.Helper()
	if commits := s.Write(rank); commits < SharedRecords {
		s.t.Errorf("%d commits for %d writes that should each be committed", commits, SharedRecords)
	}
}

// Check reads the file through the open descriptors of the ranks.
func (s *SharedFile) Check(ranks ...int) {
	s.t.Helper()
	for _, rank := range ranks {
		got := make([]byte, len(s.want)+1)
		if n, err := s.files[rank].ReadAt(got, 0); err != io.EOF || !bytes.Equal(got[:n], s.want) {
			s.t.Errorf("%s: read %d bytes that differ from the %d written (%v)", s.files[rank].Name(), n, len(s.want), err)
		}
	}
}
